//! What programs of earlier releases need. Only `app.rs` uses it, to wrap custom routes.

use std::{pin::Pin, sync::Arc};

use axum::{
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
};
use narad_broker::{
    BrokerError, Session,
    series::{Families, Source},
};

use crate::{ApiError, App};

#[doc(hidden)]
#[deprecated = "use `security::Access`"]
pub type Access = narad_broker::security::Access;

#[doc(hidden)]
impl App {
    #[deprecated = "pass `Api` to a server, which stops it"]
    pub fn begin_shutdown(&self) {
        if let Some(stopper) = self.0.stopper.get() {
            stopper.begin(tokio::time::Instant::now());
        }
    }
}

#[doc(hidden)]
impl Source for App {
    fn collect(&self) -> Pin<Box<dyn Future<Output = Families> + Send + '_>> {
        Source::collect(self.broker())
    }
}

/// Lets a custom route take a `Caller` and return a `BrokerError`.
pub(crate) async fn custom_route(mut request: Request, next: Next) -> Response {
    if let Some(caller) = request.extensions().get::<Session>().map(|session| session.caller().clone()) {
        request.extensions_mut().insert(caller);
    }
    let mut response = next.run(request).await;
    match response.extensions_mut().remove::<Arc<BrokerError>>().and_then(Arc::into_inner) {
        Some(error) => ApiError::from(error).into_response(),
        None => response,
    }
}
