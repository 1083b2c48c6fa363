//! What programs of earlier releases need. Nothing in this repository may use it.

use crate::Access;

#[doc(hidden)]
impl Access {
    #[deprecated = "use `Broker::access`"]
    pub fn of(config: impl Into<Self>) -> Self {
        config.into()
    }
}

// A custom route took its caller as an argument.
#[cfg(feature = "compat-axum")]
#[doc(hidden)]
impl<S: Send + Sync> axum_core::extract::FromRequestParts<S> for crate::Caller {
    type Rejection = http::StatusCode;

    async fn from_request_parts(parts: &mut http::request::Parts, _: &S) -> Result<Self, Self::Rejection> {
        parts.extensions.get().cloned().ok_or(http::StatusCode::UNAUTHORIZED)
    }
}
