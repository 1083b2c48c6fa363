//! TLS for the listeners. The certificate and its key are read again when their files change.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use narad_broker::{
    Broker,
    front_end::Protection,
    series::{Labels, Metric},
};
use narad_core::units::secret::Secret;
use narad_tls::{Validity, certificates, client_verifier, private_key};
use parking_lot::RwLock;
use rustls::ServerConfig;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};
use tokio_rustls::TlsAcceptor;

use crate::settings::Http;

/// A connection with TLS.
pub type TlsStream = tokio_rustls::server::TlsStream<TcpStream>;

/// The name of a setting, and the file that it names.
type Setting<'a> = (&'static str, Option<&'a Path>);

/// The minimum interval between checks for changed files.
const LOOK: Duration = Duration::from_secs(1);

/// The certificates of all front ends. A signal is for the whole process.
static ALL: RwLock<Vec<Weak<Tls>>> = RwLock::new(Vec::new());

/// A configured TLS file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {}: {reason}", path.display())]
pub struct TlsError {
    /// The setting that names the file.
    pub setting: &'static str,
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub reason: String,
}

/// The listeners' certificate, and their requirements for client certificates.
pub struct Tls {
    files: Files,
    current: RwLock<Current>,
    looked: Arc<Mutex<Instant>>,
}

/// The configured TLS files.
#[derive(Debug)]
struct Files {
    cert: PathBuf,
    cert_setting: &'static str,
    key: PathBuf,
    key_setting: &'static str,
    client_ca: Option<PathBuf>,
    client_ca_setting: &'static str,
}

/// The contents of the TLS files.
#[derive(PartialEq, Eq)]
struct Contents {
    cert: Vec<u8>,
    key: Secret,
    client_ca: Option<Vec<u8>>,
}

struct Current {
    contents: Contents,
    acceptor: TlsAcceptor,
    /// `None` if the dates cannot be read.
    validity: Option<Validity>,
}

impl Current {
    /// Checks that clients accept the dates of the certificate now.
    fn check_dates(&self) -> Result<(), String> {
        self.validity.map_or(Ok(()), |validity| validity.check(SystemTime::now()))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Tls {
    /// Loads the configured TLS files. Returns `None` if TLS is not configured. Blocks.
    ///
    /// # Errors
    /// A file is missing, or its content is invalid.
    pub fn load(http: &Http) -> Result<Option<Arc<Self>>, TlsError> {
        let cert = ("http.tls_cert_file", http.tls_cert_file.as_deref());
        let key = ("http.tls_key_file", http.tls_key_file.as_deref());
        Self::with_client_ca(cert, key, ("http.tls_client_ca_file", http.tls_client_ca_file.as_deref()))
    }

    /// Like [`load`](Self::load), for another front end. Each argument is the name and the value of a setting. If the
    /// third names a file, clients need a certificate from one of its authorities.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn with_client_ca(
        (cert_setting, cert): Setting<'_>,
        (key_setting, key): Setting<'_>,
        (client_ca_setting, client_ca): Setting<'_>,
    ) -> Result<Option<Arc<Self>>, TlsError> {
        let (cert, key) = match (cert, key) {
            (None, None) => {
                let alone = |given| Err(refuse(client_ca_setting, given, format!("needs {cert_setting}")));
                return client_ca.map_or(Ok(None), alone);
            }
            (Some(cert), Some(key)) => (cert.to_owned(), key.to_owned()),
            (Some(given), None) => return Err(refuse(key_setting, given, "has no key: set this too")),
            (None, Some(given)) => {
                return Err(refuse(cert_setting, given, "has no certificate: set this too"));
            }
        };
        let client_ca = client_ca.map(Path::to_owned);
        let files = Files { cert, cert_setting, key, key_setting, client_ca, client_ca_setting };
        let current = files.prepare(files.read()?)?;
        if let Err(reason) = current.check_dates() {
            tracing::warn!(file = %files.cert.display(), reason, "clients will refuse the TLS certificate");
        }
        let current = RwLock::new(current);
        let tls = Arc::new(Self { files, current, looked: Arc::new(Mutex::new(Instant::now())) });
        let mut all = ALL.write();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&tls));
        Ok(Some(tls))
    }

    /// Returns the [protection](narad_broker::front_end::FrontEnd::protection) of a front end that accepts each connection
    /// with `tls`.
    pub fn protection(tls: Option<&Self>) -> Protection {
        match tls {
            None => Protection::Clear,
            Some(tls) if tls.files.client_ca.is_some() => Protection::ClientCertificates,
            Some(_) => Protection::Tls,
        }
    }

    /// Performs the TLS handshake on a connection.
    ///
    /// # Errors
    /// The client does not use TLS, does not trust the certificate, lacks a required client certificate, or takes
    /// longer than `limit`.
    pub async fn accept(self: &Arc<Self>, mut stream: TcpStream, limit: Duration) -> io::Result<TlsStream> {
        let accept = async {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first.iter().all(u8::is_ascii_uppercase) {
                return Err(refuse_plain(&mut stream).await);
            }
            self.look().await;
            let acceptor = self.current.read().acceptor.clone();
            acceptor.accept(stream).await
        };
        tokio::time::timeout(limit, accept).await?
    }

    /// Adds the expiry of the certificate to the metrics of `broker`, as the gauge `metric` in Unix seconds.
    pub fn publish(self: &Arc<Self>, broker: &Broker, metric: Metric) {
        let (tls, runtime) = (Arc::clone(self), tokio::runtime::Handle::try_current().ok());
        broker.add_series(move |out| {
            let until =
                tls.current.read().validity.and_then(|dates| dates.until().duration_since(UNIX_EPOCH).ok());
            out.add_known(metric, &Labels::none(), until.map(|until| until.as_secs()));
            // Otherwise only a new connection would find a renewed certificate.
            if let Some(runtime) = &runtime {
                let tls = Arc::clone(&tls);
                runtime.spawn(async move { tls.look().await });
            }
        });
    }

    /// Reloads the files if a check is due. If the new files cannot be used, the old ones stay in use.
    async fn look(self: &Arc<Self>) {
        // Another connection may already be checking.
        if let Ok(looked) = Arc::clone(&self.looked).try_lock_owned()
            && looked.elapsed() >= LOOK
        {
            self.reload(looked).await;
        }
    }

    /// Returns the outcome, in words.
    async fn reload(self: &Arc<Self>, mut looked: OwnedMutexGuard<Instant>) -> String {
        let tls = Arc::clone(self);
        // The thread keeps the lock. So if the files hang, for example on a dead mount, no second thread hangs too.
        let look = tokio::task::spawn_blocking(move || {
            let read = tls.read_again();
            *looked = Instant::now();
            read
        });
        match tokio::time::timeout(LOOK, look).await {
            Ok(Ok(Ok(true))) => "renewed".to_owned(),
            Ok(Ok(Ok(false))) => "unchanged".to_owned(),
            Ok(Ok(Err(error))) => format!("refused: {error}"),
            _ => "not finished".to_owned(),
        }
    }

    /// Returns true if a new certificate is in use.
    fn read_again(&self) -> Result<bool, TlsError> {
        let read = self.files.read().and_then(|contents| {
            if contents == self.current.read().contents {
                return Ok(false);
            }
            let new = self.files.prepare(contents)?;
            if self.current.read().check_dates().is_ok() {
                new.check_dates()
                    .map_err(|reason| refuse(self.files.cert_setting, &self.files.cert, reason))?;
            }
            *self.current.write() = new;
            Ok(true)
        });
        match &read {
            Ok(true) => tracing::info!(file = %self.files.cert.display(), "a new TLS certificate is in use"),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "the new TLS certificate cannot be used; the old one stays"),
        }
        read
    }
}

/// Reads the TLS files of every listener of this process again. If new files cannot be used, that is logged, and
/// the old ones stay in use.
pub async fn reload_certificates() {
    let all: Vec<_> = ALL.read().iter().filter_map(Weak::upgrade).collect();
    for tls in all {
        match tokio::time::timeout(LOOK, Arc::clone(&tls.looked).lock_owned()).await {
            Ok(looked) => {
                // The log leaves out repeated warnings, but each reload that was asked for needs its answer.
                let outcome = tls.reload(looked).await;
                tracing::info!(file = %tls.files.cert.display(), outcome, "the TLS files were read again");
            }
            Err(_) => tracing::warn!(file = %tls.files.cert.display(), "reading the TLS files hangs"),
        }
    }
}

impl Files {
    fn read(&self) -> Result<Contents, TlsError> {
        let read =
            |setting, path: &Path| narad_tls::read_pem(path).map_err(|error| refuse(setting, path, error));
        Ok(Contents {
            cert: read(self.cert_setting, &self.cert)?,
            key: read(self.key_setting, &self.key)?.into(),
            client_ca: self.client_ca.as_ref().map(|path| read(self.client_ca_setting, path)).transpose()?,
        })
    }

    fn prepare(&self, contents: Contents) -> Result<Current, TlsError> {
        let of_cert = |error: String| refuse(self.cert_setting, &self.cert, error);
        let chain = certificates(&contents.cert).map_err(of_cert)?;
        let validity = chain.first().and_then(|own| Validity::of(own));
        let key =
            private_key(contents.key.expose()).map_err(|error| refuse(self.key_setting, &self.key, error))?;
        let provider = narad_tls::provider();
        let builder = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| of_cert(error.to_string()))?;
        let builder = match (&contents.client_ca, &self.client_ca) {
            (Some(pem), Some(path)) => {
                let of_ca = |error: String| refuse(self.client_ca_setting, path, error);
                builder.with_client_cert_verifier(client_verifier(pem).map_err(of_ca)?)
            }
            _ => builder.with_no_client_auth(),
        };
        let mut config = builder
            .with_single_cert(chain, key)
            .map_err(|error| of_cert(format!("{error}; the key is {}", self.key.display())))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok(Current { contents, acceptor: TlsAcceptor::from(Arc::new(config)), validity })
    }
}

/// Answers a plain HTTP request with an error. Otherwise the client would only see the connection close.
async fn refuse_plain(stream: &mut TcpStream) -> io::Error {
    const BODY: &str = r#"{"error":"this address speaks HTTPS: begin the URL with https://"}"#;
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{BODY}",
        BODY.len()
    );
    // Read the request first. Closing with unread bytes resets the connection and can discard the response.
    _ = stream.read(&mut [0; 4096]).await;
    match stream.write_all(answer.as_bytes()).await {
        Ok(()) => io::Error::other("a request without TLS"),
        Err(error) => error,
    }
}

fn refuse(setting: &'static str, path: &Path, reason: impl fmt::Display) -> TlsError {
    TlsError { setting, path: path.to_owned(), reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::fs::{CWD, Mode, mkfifoat};
    use tokio::time::advance;

    use super::*;

    #[test]
    fn only_a_valid_certificate_replaces_a_valid_one() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        let issue = |from, until| {
            let (mut params, pair) =
                (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
            params.not_before = rcgen::date_time_ymd(from, 1, 1);
            params.not_after = rcgen::date_time_ymd(until, 2, 3);
            fs::write(&cert, params.self_signed(&pair).unwrap().pem()).unwrap();
            fs::write(&key, pair.serialize_pem()).unwrap();
            SystemTime::from(params.not_after)
        };
        let expired = issue(1970, 1999);
        let mut http = Http::default();
        (http.tls_cert_file, http.tls_key_file) = (Some(cert.clone()), Some(key.clone()));
        let tls = Tls::load(&http).unwrap().unwrap();
        let in_use = || {
            _ = tls.read_again();
            tls.current.read().validity.unwrap().until()
        };
        assert_eq!(in_use(), expired);
        assert_eq!(issue(2000, 2001), in_use(), "there is no valid one to keep");
        let valid = issue(2000, 2200);
        assert_eq!(in_use(), valid);

        for (from, until) in [(2000, 2020), (2300, 2400)] {
            issue(from, until);
            assert_eq!(in_use(), valid, "{from} to {until}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn files_that_hang_block_one_thread_and_no_connection() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&cert, made.cert.pem()).unwrap();
        fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let mut http = Http::default();
        (http.tls_cert_file, http.tls_key_file) = (Some(cert.clone()), Some(key));
        let tls = Tls::load(&http).unwrap().unwrap();

        // Reading a pipe blocks until a writer opens it.
        fs::remove_file(&cert).unwrap();
        mkfifoat(CWD, &cert, Mode::RWXU).unwrap();
        advance(LOOK).await;
        tokio::join!(tls.look(), advance(LOOK));
        assert!(tls.looked.try_lock().is_err(), "the thread still reads");
        tls.look().await;

        fs::write(&cert, "").unwrap();
        drop(tls.looked.lock().await);
    }
}
