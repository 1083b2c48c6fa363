//! Paths of earlier releases. Nothing in this repository may use them.
#![allow(deprecated, missing_docs, reason = "the old items use each other, and the docs do not show them")]

use crate::{config::Config, security::Access};

#[doc(hidden)]
impl From<&Config> for Access {
    fn from(config: &Config) -> Self {
        config.security.access(config.dev)
    }
}

#[doc(hidden)]
#[deprecated = "use the crate narad-schema"]
pub mod schema {
    pub use narad_schema::{
        Checker, Incompatible, MAX_DEPTH, MAX_SCHEMA_BYTES, Refusal, Schema, SchemaError,
    };
}

pub(crate) mod telemetry {
    #[doc(hidden)]
    pub use narad_core::metrics::series::Source;

    #[doc(hidden)]
    #[deprecated = "use `narad_core::metrics::text`"]
    pub mod exposition {
        pub use narad_core::metrics::text::{CONTENT_TYPE, text};
    }

    #[doc(hidden)]
    #[deprecated = "use `broker::series`"]
    pub mod families {
        pub use narad_core::metrics::series::{Families, Labels, Sample, Value};
    }

    #[doc(hidden)]
    #[deprecated = "use `broker::metric_names`"]
    pub mod names {
        pub use narad_broker::metric_names::{PRODUCE_LOG_FAILED as WAL_FAILED, *};
        pub use narad_core::metrics::series::{ERRORS, Kind, Metric};
    }

    #[doc(hidden)]
    #[deprecated = "use `http::spans` and `produce_log::spans`"]
    pub mod spans {
        use axum::http::HeaderMap;
        pub use narad_http::spans::{answered, routed};
        pub use narad_produce_log::spans::{Operation, current, link, messages, messaging};

        pub fn request(
            method: &'static str,
            route: Option<&str>,
            path: &str,
            headers: &HeaderMap,
        ) -> tracing::Span {
            narad_http::spans::request(method, route, "http", path, headers)
        }
    }
}

#[doc(hidden)]
#[deprecated = "use `produce_log`"]
pub mod ingress {
    use std::{path::PathBuf, sync::Arc, time::Duration};

    use async_trait::async_trait;
    use bytes::Bytes;
    use narad_core::{
        Error,
        format::Headers,
        identity::{Incarnation, PartitionId},
        log::Log,
        runtime::Runtime,
        store::TopicSpec,
    };
    pub use narad_produce_log::{
        FailingPartition, ProduceLogError as IngressError, ProduceLogOptions as IngressOptions,
    };
    use narad_produce_log::{ProduceLog, partitions as new};

    #[async_trait]
    pub trait Partitions: Send + Sync + 'static {
        async fn partition(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup;

        fn open_log(&self, _topic: &str, _id: Incarnation, _partition: PartitionId) -> Option<Log> {
            None
        }

        fn count(&self, topic: &str, id: Incarnation) -> u32;
    }

    #[derive(Debug, Clone)]
    pub enum Lookup {
        Open(Log),
        Gone,
        Unavailable(Error),
    }

    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Staged {
        pub topic: Arc<str>,
        pub id: Incarnation,
        pub partition: PartitionId,
        pub pinned: bool,
        pub key: Bytes,
        pub payload: Bytes,
    }

    struct Adapter(Arc<dyn Partitions>);

    #[async_trait]
    impl new::Partitions for Adapter {
        // Only an encrypted message needs its topic, and `Ingress` writes none.
        async fn topic(&self, _: &str, _: Incarnation) -> new::Lookup<Arc<TopicSpec>> {
            let reason = "`Ingress` cannot read encrypted messages; use `ProduceLog`".to_owned();
            new::Lookup::Unavailable(Error::InvalidArgument { name: "partitions", reason })
        }

        async fn partition(&self, topic: &str, id: Incarnation, partition: PartitionId) -> new::Lookup<Log> {
            match self.0.partition(topic, id, partition).await {
                Lookup::Open(log) => new::Lookup::Here(log),
                Lookup::Gone => new::Lookup::Gone,
                Lookup::Unavailable(error) => new::Lookup::Unavailable(error),
            }
        }

        fn open_log(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Option<Log> {
            self.0.open_log(topic, id, partition)
        }

        fn count(&self, topic: &str, id: Incarnation) -> u32 {
            self.0.count(topic, id)
        }
    }

    #[derive(Debug, Clone)]
    pub struct Ingress(ProduceLog);

    impl Ingress {
        pub async fn open(
            runtime: &Runtime,
            dir: PathBuf,
            partitions: Arc<dyn Partitions>,
            options: IngressOptions,
        ) -> Result<Self, Error> {
            ProduceLog::open(runtime, dir, Arc::new(Adapter(partitions)), options).await.map(Self)
        }

        pub async fn produce(&self, messages: Vec<Staged>) -> Result<(), IngressError> {
            let staged = |Staged { topic, id, partition, pinned, key, payload }| narad_produce_log::Staged {
                topic,
                id,
                partition,
                pinned,
                key,
                payload,
                encrypt_for: None,
                headers: Headers::default(),
                created_at_ms: None,
                null_key: false,
                null_payload: false,
            };
            self.0.produce(messages.into_iter().map(staged).collect()).await
        }

        pub fn backlog(&self) -> u64 {
            self.0.backlog()
        }

        pub fn failing(&self) -> Vec<FailingPartition> {
            self.0.failing()
        }

        pub fn failure(&self) -> Option<Error> {
            self.0.failure()
        }

        pub fn committing_for(&self) -> Option<Duration> {
            self.0.committing_for()
        }

        pub async fn close(&self, deadline: Duration) {
            self.0.close(deadline).await;
        }
    }
}
