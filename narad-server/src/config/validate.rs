//! Checks the bounds of all settings before anything opens.

use std::{collections::BTreeSet, fmt::Display};

use narad_broker::{
    front_end::Address,
    security::secrets::masked_url,
    settings::{Storage, TopicDefaults},
};
use narad_core::units::{duration::WithUnits, secret::MAX_PASSWORD_BYTES};
use narad_http::settings::Http;
use narad_meta::{MAX_CAP, MAX_PARTITIONS, MAX_TOPIC_MS, MIN_RETENTION_MS, MIN_VISIBILITY_TIMEOUT_MS};
use narad_telemetry::settings::{Telemetry, unusable_collector};
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::{
    Config, Source,
    cluster::host_of,
    env::{ACCESS_KEY_SECRET, CLUSTER_OTHER_SECRET, CLUSTER_SECRET, ETCD_PASSWORD},
};

/// The least length of the secret of a cluster or of access keys, in bytes.
const SHORTEST_SECRET: usize = 16;

/// Returns every setting that is out of bounds or contradicts another one, each with its key and the reason. Skips the
/// keys in `unusable`, because the tree has only their defaults. `source` returns the origin of a value.
pub(super) fn check(
    config: &Config,
    unusable: &BTreeSet<String>,
    source: &dyn Fn(&str) -> Source,
) -> Vec<(&'static str, String)> {
    let mut check = Check { unusable, source, found: Vec::new() };
    http(&config.http, config.dev, &mut check);
    storage(&config.storage, &mut check);
    topic(&config.topic, &mut check);
    telemetry(&config.telemetry, &mut check);
    cluster(config, &mut check);
    let password = config.admin_password.as_ref().map_or(0, |password| password.expose().len());
    check.require(password <= MAX_PASSWORD_BYTES, "NARAD_ADMIN_PASSWORD", || {
        format!("has {password} bytes; at most {MAX_PASSWORD_BYTES}")
    });
    check.require(
        config.access_key_secret.as_ref().is_none_or(|secret| secret.expose().len() >= SHORTEST_SECRET),
        ACCESS_KEY_SECRET,
        || format!("must have at least {SHORTEST_SECRET} bytes"),
    );
    check.within("fanout.max_batch_records", config.fanout.max_batch_records, 1, 65_536);
    check.within("fanout.max_batch_bytes", config.fanout.max_batch_bytes, 1024, 64 << 20);
    check.within("fanout.linger_ms", config.fanout.linger_ms, 0, 1000);
    // The active broker sends a heartbeat every two seconds.
    check.require(
        config.bucket.takeover_after >= WithUnits::seconds(6),
        "bucket.takeover_after",
        || "must be at least 6s",
    );
    // A produce waits for the bucket for at most 10 s.
    check.require(
        config.bucket.write_interval <= WithUnits::seconds(5),
        "bucket.write_interval",
        || "must be at most 5s",
    );
    check.require(
        !config.take_over || config.bucket.url.is_some(),
        "bucket.url",
        || "must be given with --take-over",
    );
    check.require(!config.node.id.trim().is_empty(), "node.id", || "must not be empty");
    check.require(
        is_filter(&config.log.level),
        "log.level",
        || "is no level and no filter; try info, or info,narad_core=debug",
    );
    check.found
}

fn cluster(config: &Config, check: &mut Check<'_>) {
    let cluster = &config.cluster;
    check.within("cluster.shards", cluster.shards, 1, 4096);
    check.require(
        narad_meta::is_group_name(&cluster.name),
        "cluster.name",
        || "must be 1 to 64 of A-Z a-z 0-9 . _ -",
    );
    let Some(etcd) = &cluster.etcd else {
        return check.require(
            cluster.advertise.is_none(),
            "cluster.advertise",
            || "is for a node of a cluster: give --etcd too",
        );
    };
    check.require(
        cfg!(feature = "cluster"),
        "cluster.etcd",
        || "this program was built without the feature `cluster`",
    );
    check.require(etcd.split(',').all(|url| host_of(url).is_some()), "cluster.etcd", || {
        format!("\"{}\" is no URL such as http://10.0.0.1:2379, and no list of such", masked_url(etcd))
    });
    let has_user = cluster.etcd_user.as_ref().is_some_and(|user| !user.is_empty());
    let has_password = config.etcd_password.is_some();
    check.require(has_password || !has_user, "cluster.etcd_user", || format!("needs {ETCD_PASSWORD}"));
    check.require(has_user || !has_password, ETCD_PASSWORD, || "needs cluster.etcd_user");
    check.require(
        config.bucket.url.is_some(),
        "bucket.url",
        || "must be given with --etcd: the nodes share a bucket",
    );
    check.require(
        !config.take_over,
        "cluster.etcd",
        || "does not go with --take-over, which is for a single broker",
    );
    let is_reachable = cluster.host().is_some_and(|host| !["0.0.0.0", "[::]"].contains(&&*host));
    check.require(
        is_reachable,
        "cluster.advertise",
        || "must be the URL at which others reach this node, such as http://10.0.1.7:7942",
    );
    check.require(
        cluster.advertise.as_ref().is_none_or(|url| !url.contains(['@', '?'])),
        "cluster.advertise",
        || "is shown to clients, so it must have no login and no query",
    );
    check.require(
        !config.dev || cluster.addr.is_loopback(),
        "cluster.addr",
        || "can be reached from elsewhere, and --dev listens only on 127.0.0.1",
    );
    let files = [
        ("cluster.tls_cert_file", &cluster.tls_cert_file),
        ("cluster.tls_key_file", &cluster.tls_key_file),
        ("cluster.tls_ca_file", &cluster.tls_ca_file),
    ];
    let has_tls = files.iter().any(|(_, file)| file.is_some());
    for (key, file) in files {
        check.require(
            file.is_some() || !has_tls,
            key,
            || "must be given with the other two TLS files of the cluster",
        );
    }
    if !has_tls && !config.security.allow_cleartext {
        let is_own = |host: String| format!("{host}:0").parse().is_ok_and(|addr: Address| addr.is_loopback());
        let is_one_machine =
            cluster.addr.is_loopback() || !is_reachable || cluster.host().is_some_and(is_own);
        let needs_tls = config.http.tls_cert_file.is_some() || config.security.enabled && !is_one_machine;
        check.require(!needs_tls, "cluster.tls_cert_file", || {
            "without it, the cluster's secret and all messages travel between the nodes in clear: give the nodes certificates, or \
             set security.allow_cleartext"
        });
    }
    match config.cluster_secret.as_ref().map(|secret| secret.expose().len()) {
        Some(bytes) => check.require(bytes >= SHORTEST_SECRET, CLUSTER_SECRET, || format!("has {bytes} bytes; at least {SHORTEST_SECRET}")),
        None => check.require(has_tls, CLUSTER_SECRET, || "must be set to the same text on all nodes, unless they have certificates in cluster.tls_cert_file"),
    }
    if let Some(bytes) = config.cluster_other_secret.as_ref().map(|secret| secret.expose().len()) {
        check.require(bytes >= SHORTEST_SECRET, CLUSTER_OTHER_SECRET, || {
            format!("has {bytes} bytes; at least {SHORTEST_SECRET}")
        });
        check.require(config.cluster_secret.is_some(), CLUSTER_OTHER_SECRET, || {
            format!("needs {CLUSTER_SECRET}")
        });
    }
}

fn telemetry(telemetry: &Telemetry, check: &mut Check<'_>) {
    if let Some(endpoint) = &telemetry.otlp_endpoint {
        let reason = unusable_collector(endpoint);
        check.require(reason.is_none(), "telemetry.otlp_endpoint", || reason.unwrap_or_default());
        check.require(
            cfg!(feature = "otlp"),
            "telemetry.otlp_endpoint",
            || "this build sends nothing over OTLP",
        );
    }
}

/// The filter's parser treats an unknown word as a module name. So `infoo` would silence everything else.
fn is_filter(text: &str) -> bool {
    let is_level = |word: &str| !word.is_empty() && word.parse::<LevelFilter>().is_ok();
    text.parse::<Targets>().is_ok() && text.split(',').all(|part| part.contains('=') || is_level(part))
}

fn http(http: &Http, dev: bool, check: &mut Check<'_>) {
    check.require(!dev || http.addr.is_loopback(), "http.addr", || {
        format!("{} can be reached from elsewhere, and --dev has no security: listen on 127.0.0.1", http.addr)
    });
    let metrics_loopback = http.metrics_addr.as_ref().is_none_or(Address::is_loopback);
    check.require(
        !dev || metrics_loopback,
        "http.metrics_addr",
        || "can be reached from elsewhere, and --dev has no security: listen on 127.0.0.1",
    );
    let is_shared = http.metrics_addr.as_ref() == Some(&http.addr) && http.addr.port() != 0;
    check.require(
        !is_shared,
        "http.metrics_addr",
        || "is http.addr: leave it out, and the metrics are with the API",
    );
    let (has_cert, has_key) = (http.tls_cert_file.is_some(), http.tls_key_file.is_some());
    check.require(has_key || !has_cert, "http.tls_cert_file", || "needs its key in http.tls_key_file");
    check.require(
        has_cert || !has_key,
        "http.tls_key_file",
        || "needs its certificate in http.tls_cert_file",
    );
    check.require(
        http.tls_client_ca_file.is_none() || http.tls_cert_file.is_some(),
        "http.tls_client_ca_file",
        || "needs http.tls_cert_file",
    );
    for (key, value) in [
        ("http.read_header_timeout", http.read_header_timeout),
        ("http.read_timeout", http.read_timeout),
        ("http.idle_timeout", http.idle_timeout),
    ] {
        check.require(!value.0.is_zero(), key, || "must not be 0");
    }
    if check.usable("http.max_consume_wait") {
        let (grace, wait) = (http.shutdown_grace, http.max_consume_wait);
        let from = |key| (check.source)(key);
        // Report the error for the setting that the user changed, not for the default.
        if from("http.shutdown_grace").layer() == "default" {
            let from = from("http.shutdown_grace");
            check.require(grace >= wait, "http.max_consume_wait", || {
                format!(
                    "is {wait}, and must be at most http.shutdown_grace, which is {grace} ({from}): raise \
                     http.shutdown_grace too"
                )
            });
        } else {
            let from = from("http.max_consume_wait");
            check.require(grace >= wait, "http.shutdown_grace", || {
                format!("is {grace}, and must be at least http.max_consume_wait, which is {wait} ({from})")
            });
        }
    }
    // A lower limit would not fit an ordinary browser request, and hyper does not accept one.
    check.within("http.max_header_bytes", http.max_header_bytes, 8192, 16 << 20);
    check.within("http.max_connections", http.max_connections, 1, 1 << 20);
    // Half of the minimum holds the largest batch, both as sent and decoded.
    check.within("http.max_body_memory_bytes", http.max_body_memory_bytes, 64 << 20, 1 << 40);
}

fn storage(storage: &Storage, check: &mut Check<'_>) {
    let is_devs = (check.source)("storage.data_dir") == Source::Dev;
    check.require(!storage.data_dir.as_os_str().is_empty(), "storage.data_dir", || {
        if is_devs {
            "is not given, and without HOME there is no ~/.narad/data: give --data-dir"
        } else {
            "must not be empty"
        }
    });
    for (key, ms) in [
        ("storage.idle_log_eviction_ms", storage.idle_log_eviction_ms),
        ("storage.cold_retention_walk_ms", storage.cold_retention_walk_ms),
    ] {
        check.require(ms == 0 || (60_000..=u64::from(u32::MAX)).contains(&ms), key, || {
            format!("is {ms}, and must be 0 (never), or lie between 60000 and {}", u32::MAX)
        });
    }
    let interval = storage.consumer_offset_commit_interval_ms;
    check.within("storage.consumer_offset_commit_interval_ms", interval, 10, 60_000);
    check.within("storage.journal_bytes", storage.journal_bytes, 64 << 10, 64 << 30);
}

fn topic(topic: &TopicDefaults, check: &mut Check<'_>) {
    check.within("topic.max_partitions", topic.max_partitions, 1, MAX_PARTITIONS);
    let most = topic.max_partitions.clamp(1, MAX_PARTITIONS);
    check.within("topic.default_partitions", topic.default_partitions, 1, most);
    let retention = topic.default_retention_age_ms;
    // An invalid default would make every creation of a topic fail.
    check.require(
        retention == 0 || (MIN_RETENTION_MS..=MAX_TOPIC_MS).contains(&retention),
        "topic.default_retention_age_ms",
        || format!("must be 0 (for ever), or lie between {MIN_RETENTION_MS} and {MAX_TOPIC_MS}"),
    );
    let visibility = topic.default_visibility_timeout_ms;
    let key = "topic.default_visibility_timeout_ms";
    check.within(key, visibility, MIN_VISIBILITY_TIMEOUT_MS, MAX_TOPIC_MS);
    let expiry = topic.group_expiry_ms;
    check.require(expiry == 0 || (1000..=MAX_TOPIC_MS).contains(&expiry), "topic.group_expiry_ms", || {
        format!("is {expiry}, and must be 0 (for ever), or lie between 1000 and {MAX_TOPIC_MS}")
    });
    let (in_flight, ahead) =
        (topic.default_max_in_flight_per_partition, topic.default_max_acked_ahead_per_partition);
    check.within("topic.default_max_in_flight_per_partition", in_flight, 1, MAX_CAP);
    check.within("topic.default_max_acked_ahead_per_partition", ahead, 1, MAX_CAP);
}

struct Check<'a> {
    unusable: &'a BTreeSet<String>,
    source: &'a dyn Fn(&str) -> Source,
    found: Vec<(&'static str, String)>,
}

impl Check<'_> {
    fn usable(&self, key: &str) -> bool {
        !self.unusable.contains(key)
    }

    fn require<R: ToString>(&mut self, holds: bool, key: &'static str, reason: impl FnOnce() -> R) {
        if !holds && self.usable(key) {
            self.found.push((key, reason().to_string()));
        }
    }

    fn within<T: PartialOrd + Display>(&mut self, key: &'static str, value: T, low: T, high: T) {
        self.require(value >= low && value <= high, key, || {
            format!("is {value}, and must lie between {low} and {high}")
        });
    }
}
