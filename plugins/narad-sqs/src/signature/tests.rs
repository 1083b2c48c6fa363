//! Forms of a signature that AWS takes. botocore has computed the signatures, each for a POST of `{}`.

use axum::http::Request;

use super::Signature;
use crate::endpoint::{Endpoint, Endpoints};

/// For `http://a.example/`.
const ROOT: &str = "a807e8103c1b0adde85c29d9e38fdaa834858e33ba58c48ea3a386f20a9319b7";
/// For `http://a.example:81/sqs`.
const PREFIXED: &str = "55bc276f9dbb2d401f21f3a86e460618419e3e5a94a0d72a0747b99ed0a10d81";
const TIME: &str = "20260101T000000Z";

/// Returns true if a request that arrives with this path and these headers is let in.
fn is_valid(digits: &str, path: &str, headers: &[(&str, &str)], public: Option<&str>) -> bool {
    let has_date = headers.iter().any(|(name, _)| *name == "date");
    let signed = if has_date { "date;host" } else { "host;x-amz-date" };
    let fields =
        format!("Credential=k/20260101/r/sqs/aws4_request, SignedHeaders={signed}, Signature={digits}");
    let mut request = Request::post(path).header("authorization", format!("AWS4-HMAC-SHA256 {fields}"));
    for (name, value) in headers.iter().copied().chain((!has_date).then_some(("x-amz-date", TIME))) {
        request = request.header(name, value);
    }
    let request = request.body(()).unwrap().into_parts().0;
    let endpoints = Endpoints { scheme: "http", listener: None, public: public.and_then(Endpoint::parse) };
    let signature = Signature::of(&request).unwrap();
    signature.check_time(1_767_225_600_000).unwrap();
    signature.verify(&request, b"{}", &"secret".into(), &endpoints).is_ok()
}

#[test]
fn sq_02_a_path_may_be_signed_in_its_normal_form() {
    let is_valid_at = |path| is_valid(ROOT, path, &[("host", "a.example")], None);

    assert_eq!(["/", "//", "/./", "/a/..", "/a"].map(is_valid_at), [true, true, true, true, false]);
}

#[test]
fn sq_02_the_time_may_be_in_the_header_date() {
    for (date, digits) in [
        ("20260101T000000Z", "b6b6a7351804f95f3eb1badda56954242671435eb8ae1f0be8fcad790b7d103d"),
        ("Thu, 01 Jan 2026 00:00:00 GMT", "36d15d2de24cbaf5716e4ced74ef5a9a6cef3ea28a1760caa8539e9b3862dd0d"),
        (
            "Thu, 01 Jan 2026 00:00:00 -0000",
            "d2708363dad1f6a828c9d99335f09f1d9f3aa92fbfb5dc4067682a07ceff5cef",
        ),
    ] {
        assert!(is_valid(digits, "/", &[("host", "a.example"), ("date", date)], None), "{date}");
    }
}

#[test]
fn sq_02_a_proxy_may_change_host_and_path_if_the_broker_learns_what_they_were() {
    let (inner, public) = (("host", "127.0.0.1:9324"), Some("http://a.example:81/sqs"));
    let forwarded = [inner, ("x-forwarded-host", "a.example:81"), ("x-forwarded-prefix", "/sqs")];

    for path in ["/", "/sqs"] {
        assert!(is_valid(PREFIXED, path, &forwarded, None), "{path}");
        assert!(is_valid(PREFIXED, path, &[inner], public), "{path}");
        assert!(!is_valid(PREFIXED, path, &[inner], None), "{path}");
    }
    assert!(!is_valid(PREFIXED, "/000000000000/q", &forwarded, public));
}
