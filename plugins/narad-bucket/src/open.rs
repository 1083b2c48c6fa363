//! Opens a bucket by its URL.

use std::{env, sync::Arc};

use object_store::{
    Error, ObjectStore, ObjectStoreScheme, RetryConfig, aws::AmazonS3Builder, azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder, path::Path,
};
use url::Url;

use crate::connections::Connector;

/// Opens the bucket at `url`, such as `s3://bucket/prefix`, `gs://…` or `az://…`, and returns it with the prefix. Credentials,
/// region and endpoint come from the usual environment variables, such as `AWS_ACCESS_KEY_ID` and `AWS_ENDPOINT_URL`.
///
/// Sends no request. See [`check_conditions`](crate::check_conditions).
///
/// # Errors
/// The URL or a variable is not valid.
pub fn open(url: &str) -> Result<(Arc<dyn ObjectStore>, Path), Error> {
    let invalid = |reason: String| Error::Generic { store: "bucket", source: reason.into() };
    // The errors below, the log and etcd all get the URL. Only Azure has an `@`, behind the name of the container.
    let login = url.split_once("://").map_or(url, |(_, rest)| rest).rsplit_once('@').map(|(login, _)| login);
    let is_login = |login: &str| {
        login.contains(':') || !login.contains('/') && !url.starts_with("az") && !url.starts_with("abfs")
    };
    if login.is_some_and(is_login) || url.contains(['?', '#']) {
        let reason = "the URL must not contain a login, `?` or `#`: credentials come from variables, such as AWS_ACCESS_KEY_ID";
        return Err(invalid(reason.to_owned()));
    }
    let not_a_bucket = || invalid(format!("{url} is not a URL such as s3://bucket/prefix"));
    let parsed = Url::parse(url).map_err(|_| not_a_bucket())?;
    if url.split('/').any(|part| part == "..") {
        return Err(invalid(format!("{url} must not contain `..`")));
    }
    for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"] {
        // Otherwise the library panics.
        if env::var(name).is_ok_and(|value| !value.starts_with("http")) {
            return Err(invalid(format!("{name} must begin with http:// or https://")));
        }
        // The library repeats the endpoint in each error.
        if env::var(name).is_ok_and(|value| value.contains(['@', '?'])) {
            return Err(invalid(format!("{name} must not contain a login or a query")));
        }
    }
    for name in ["AWS_PROXY_URL", "GOOGLE_PROXY_URL", "AZURE_PROXY_URL"] {
        if env::var_os(name).is_some() {
            tracing::warn!(name, "this variable is ignored: the bucket is reached without a proxy");
        }
    }
    let (scheme, prefix) = ObjectStoreScheme::parse(&parsed).map_err(|_| not_a_bucket())?;
    let store: Arc<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::AmazonS3 => Arc::new(
            AmazonS3Builder::from_env()
                .with_url(url)
                .with_http_connector(Connector)
                .with_retry(no_retries())
                .build()?,
        ),
        ObjectStoreScheme::GoogleCloudStorage => Arc::new(
            GoogleCloudStorageBuilder::from_env()
                .with_url(url)
                .with_http_connector(Connector)
                .with_retry(no_retries())
                .build()?,
        ),
        ObjectStoreScheme::MicrosoftAzure => Arc::new(
            MicrosoftAzureBuilder::from_env()
                .with_url(url)
                .with_http_connector(Connector)
                .with_retry(no_retries())
                .build()?,
        ),
        _ => return Err(invalid(format!("{url} is none of s3://, gs:// and az://"))),
    };
    Ok((store, prefix))
}

/// Disables the client's retries. This crate retries by itself, because only it knows what a lost answer means.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}
