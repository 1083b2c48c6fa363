//! Builds the policy from valid and invalid configurations.

use std::{num::NonZeroU64, sync::Arc};

use narad_core::{
    identity::LogIdentity,
    plugin::{PluginContext, Registry, RegistryError, RetentionPolicy},
};
use narad_retention_size::Size;
use serde_json::{Value, json};

fn build(spec: Value) -> Result<Arc<dyn RetentionPolicy>, RegistryError> {
    let mut registry = Registry::new();
    narad_retention_size::register(&mut registry).unwrap();
    registry.build_retention(&spec, &PluginContext::new(LogIdentity::named("orders")))
}

#[test]
fn a_size_is_written_as_people_write_it() {
    for (max, built) in [(json!("10GiB"), 10 << 30), (json!("1.5 MB"), 1_500_000), (json!(4096), 4096)] {
        let bytes = NonZeroU64::new(built).unwrap();
        let of_partition = build(json!({ "name": "size", "max": max })).unwrap();
        let of_topic = build(json!({ "name": "size", "topic_max": max })).unwrap();
        let at_least = build(json!({ "name": "size", "min": max })).unwrap();
        assert_eq!(format!("{at_least:?}"), format!("{:?}", Size::at_least(bytes)));
        assert_eq!(format!("{of_partition:?}"), format!("{:?}", Size::new(bytes)));
        assert_eq!(format!("{of_topic:?}"), format!("{:?}", Size::of_topic(bytes)));
    }
    build(json!({ "name": "size", "max": "1GiB", "topic_max": "2GiB" })).unwrap();
}

#[test]
fn what_is_no_size_is_refused_by_name() {
    for max in [json!(-1), json!("much"), json!(1.5), json!("99999999TiB")] {
        let refused = build(json!({ "name": "size", "max": max }));
        assert!(matches!(refused, Err(RegistryError::Config { .. })), "{max}: {refused:?}");
    }
    for key in ["max", "topic_max", "min"] {
        let nothing = build(json!({ "name": "size", key: 0 })).unwrap_err().to_string();
        assert!(nothing.contains(&format!("{key} is 0")) && nothing.contains("forever"), "{nothing}");
    }
    let missing = build(json!("size")).unwrap_err().to_string();
    assert!(missing.contains("`max`") && missing.contains("`topic_max`"), "{missing}");
    let both = build(json!({ "name": "size", "min": 5, "max": 9 })).unwrap_err().to_string();
    assert!(both.contains("`min` cannot"), "{both}");
    let misspelt = build(json!({ "name": "size", "max_bytes": 5 })).unwrap_err().to_string();
    assert!(misspelt.contains("expected one of `max`"), "{misspelt}");
}
