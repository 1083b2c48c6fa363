//! Checks the contract of `Codec`.

use std::sync::Arc;

use narad_codec_lz4::Lz4;
use narad_core::testkit::conformance;

#[test]
fn lz4() {
    conformance::codec(|| Arc::new(Lz4));
}
