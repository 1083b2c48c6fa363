//! Checks the contract of `Codec`, with and without a directory.

use std::sync::Arc;

use narad_codec_zstd_dict::{ZstdDict, ZstdDictConfig};
use narad_core::testkit::{SimDisk, conformance};

use crate::support;

#[test]
fn with_a_directory() {
    let disk = SimDisk::new(1);
    conformance::codec(|| Arc::new(support::codec(&disk)));
    assert!(support::codec(&disk).dictionary().is_some(), "the suite's sample was trained on");
}

#[test]
fn with_nowhere_to_keep_dictionaries_and_a_high_level() {
    let mut config = ZstdDictConfig::default();
    config.level = 19;
    conformance::codec(|| Arc::new(ZstdDict::new(config, None).unwrap()));
}
