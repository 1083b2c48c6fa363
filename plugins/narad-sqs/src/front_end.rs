//! The section `sqs` of the configuration, and the front end that it makes.

use std::{path::PathBuf, pin::Pin, sync::Arc};

use narad_broker::{
    Broker,
    front_end::{Address, FrontEnd, Listener, Protection, Section, SectionError, Stop},
    series::{Kind, Metric},
};
use narad_http::{Tls, protocol, settings::Http};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    actions::State,
    endpoint::{Endpoint, Endpoints},
    service::Service,
};

const TLS_EXPIRY: Metric = Metric {
    name: "narad_sqs_tls_certificate_expiry_timestamp_seconds",
    kind: Kind::Gauge,
    help: "When the certificate of the listener for SQS expires, in Unix seconds.",
};

/// The listener for clients of Amazon SQS.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// Where to listen: `HOST:PORT`, or `:PORT` for every interface. Without it, there is no listener.
    pub addr: Option<Address>,
    /// The TLS certificate, followed by any intermediate certificates, in PEM form. Without it, that of `http` is
    /// used, if there is one.
    pub tls_cert_file: Option<PathBuf>,
    /// The file with the key of the certificate, in PEM form.
    pub tls_key_file: Option<PathBuf>,
    /// A file with certificates of authorities, in PEM form. Clients then need a certificate from one of them. Without it,
    /// that of `http` is used, if there is one.
    pub tls_client_ca_file: Option<PathBuf>,
    /// The most connections that are open at a time.
    pub max_connections: u32,
    /// The endpoint that clients use, such as `https://example.org/sqs`. The URLs of queues begin with it. Without it,
    /// they have the endpoint of the request.
    pub public_url: Option<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            addr: None,
            tls_cert_file: None,
            tls_key_file: None,
            tls_client_ca_file: None,
            max_connections: 4096,
            public_url: None,
        }
    }
}

impl Section for Settings {
    const NAME: &'static str = "sqs";
    type FrontEnd = Sqs;

    fn front_end(self) -> Result<Option<Sqs>, SectionError> {
        let Some(addr) = self.addr else { return Ok(None) };
        if self.max_connections == 0 {
            return Err("sqs.max_connections: must be at least 1".into());
        }
        let cert = ("sqs.tls_cert_file", self.tls_cert_file.as_deref());
        let key = ("sqs.tls_key_file", self.tls_key_file.as_deref());
        let tls =
            Tls::with_client_ca(cert, key, ("sqs.tls_client_ca_file", self.tls_client_ca_file.as_deref()))?;
        let refusal = "sqs.public_url: must be http://HOST or https://HOST, with at most a port and a path";
        let public = self.public_url.map(|url| Endpoint::parse(&url).ok_or(refusal)).transpose()?;
        Ok(Some(Sqs { addr, max_connections: self.max_connections, tls, public }))
    }
}

/// The SQS front end. [`Settings`] makes it.
#[derive(Debug)]
pub struct Sqs {
    addr: Address,
    max_connections: u32,
    tls: Option<Arc<Tls>>,
    public: Option<Endpoint>,
}

impl FrontEnd for Sqs {
    fn name(&self) -> &str {
        Settings::NAME
    }

    fn addr(&self) -> &Address {
        &self.addr
    }

    fn protection(&self) -> Protection {
        Tls::protection(self.tls.as_deref())
    }

    fn max_connections(&self) -> u32 {
        self.max_connections
    }

    async fn serve(self, listener: Listener, broker: Broker, stop: Stop) {
        self.serve_boxed(listener, broker, stop).await;
    }
}

impl Sqs {
    /// Boxed, so that only this crate compiles the actions.
    fn serve_boxed(
        self,
        listener: Listener,
        broker: Broker,
        stop: Stop,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            if let Some(tls) = &self.tls {
                tls.publish(&broker, TLS_EXPIRY);
            }
            let state = Arc::new(State::new(broker, stop.clone()));
            let scheme = if self.tls.is_some() { "https" } else { "http" };
            let endpoints = Endpoints { scheme, listener: listener.addr().ok(), public: self.public };
            let service = Service::new(Arc::clone(&state), endpoints);
            protocol::serve(listener, service, Http::default(), self.tls, stop).await;
            state.finish().await;
        })
    }
}
