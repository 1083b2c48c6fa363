//! Tells the errors of a store that last from those that pass, and names their cause.
//!
//! object_store reports most statuses as `Generic`, and the type that has the status is private. So the status is taken
//! from the error's text. The tests of the built broker check this against real answers.

use std::error::Error as _;

use object_store::Error;

/// The most characters of a store's own words that a message repeats.
const QUOTED: usize = 400;

/// Parts of the codes with which stores throttle, or report another passing failure, under the status 400 or 403.
const PASSING: [&str; 11] = [
    "Throttl",
    "TooManyRequests",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
    "rateLimitExceeded",
    "SlowDown",
    "PriorRequestNotComplete",
    "IDPCommunicationError",
    // S3 says these of a request that arrives too slowly or in part.
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
];

/// Returns the status of the store's answer and what follows it, if an error's text has them.
fn answer_in(text: &str) -> Option<(u16, &str)> {
    let (status, words) = text.split_once("status code: ")?.1.split_at_checked(3)?;
    Some((status.parse().ok()?, words))
}

/// Returns the text of an error with all its causes.
fn full_text(error: &Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Returns the cause of an error that a retry does not mend, or `None` if the error can pass.
fn lasting_cause(error: &Error) -> Option<&'static str> {
    const REGION: &str = "the region or the endpoint is wrong";
    const CREDENTIALS: &str = "the credentials are not valid";
    const NO_BUCKET: &str = "there is no such bucket";
    const TOO_LARGE: &str = "the object is too large for it, or for a proxy in front of it";
    let text = full_text(error);
    let has = |codes: &[&str]| codes.iter().any(|code| text.contains(code));
    let (status, words) = answer_in(&text).unzip();
    // The rest of the words can repeat the name of an object.
    let code = words.map(|words| words.split_once("</Code>").map_or(words, |(code, _)| code));
    Some(match (status, error) {
        (Some(408 | 409 | 412 | 429 | 499 | 500 | 502..), _) => return None,
        _ if code.is_some_and(|code| PASSING.iter().any(|passing| code.contains(passing))) => return None,
        _ if has(&["ExpiredToken", "TokenRefreshRequired"]) => "the token of the credentials has expired",
        _ if has(&["RequestTimeTooSkewed"]) => "the clock of this machine is wrong",
        _ if has(&["without LOCATION", "AuthorizationHeaderMalformed", "IllegalLocationConstraint"]) => {
            REGION
        }
        _ if has(&[
            "InvalidAccessKeyId",
            "SignatureDoesNotMatch",
            "InvalidToken",
            "AuthenticationFailed",
        ]) =>
        {
            CREDENTIALS
        }
        _ if has(&["invalid peer certificate"]) => {
            "its certificate is not trusted; install the system's certificates or set SSL_CERT_FILE"
        }
        _ if has(&["InvalidContentType"]) => "its endpoint begins with https:// and does not speak TLS",
        // A bulk delete answers 200, and gives this code for each object that it has kept.
        _ if has(&["AccessDenied"]) => "a right is missing",
        (Some(300..400), _) => REGION,
        (Some(401), _) | (_, Error::Unauthenticated { .. }) => CREDENTIALS,
        (Some(403), _) | (_, Error::PermissionDenied { .. }) => {
            "a right is missing, or the credentials are not valid"
        }
        (Some(404), _) | (_, Error::NotFound { .. }) => NO_BUCKET,
        (Some(405 | 501), _) | (_, Error::NotImplemented { .. } | Error::NotSupported { .. }) => {
            "it does not support the request"
        }
        (Some(413), _) => TOO_LARGE,
        _ if has(&["EntityTooLarge"]) => TOO_LARGE,
        (Some(400..500), _) => "it does not accept the request",
        _ => return None,
    })
}

/// Returns true if the same request would fail again.
pub(crate) fn is_lasting(error: &Error) -> bool {
    lasting_cause(error).is_some()
}

/// Describes an error in one line, with its cause.
pub(crate) fn describe(error: &Error) -> String {
    let text = full_text(error);
    let mut words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let length = words.chars().count();
    if length > QUOTED {
        // The beginning of a failed bulk delete names a thousand objects. The answer is at the end.
        let answer = words.rfind("Server returned").and_then(|at| words.get(at..));
        words = match answer {
            Some(answer) => answer.chars().take(QUOTED).collect(),
            None => words.chars().skip(length - QUOTED).collect(),
        };
    }
    match lasting_cause(error) {
        Some(cause) => format!("the bucket refuses, because {cause}: {words}"),
        None if answer_in(&text).is_some() => format!("the bucket refuses for now: {words}"),
        None => format!("the bucket does not answer: {words}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, code: &str) -> Error {
        let text =
            format!("Server returned non-2xx status code: {status} X: <Error><Code>{code}</Code></Error>");
        Error::Generic { store: "S3", source: text.into() }
    }

    #[test]
    fn only_overload_and_the_network_are_worth_a_retry() {
        for (status, code) in [(408, ""), (429, ""), (500, ""), (503, "SlowDown"), (400, "RequestTimeout")] {
            assert!(!is_lasting(&answer(status, code)), "{status} {code}");
        }
        assert!(!is_lasting(&Error::Generic { store: "S3", source: "connection refused".into() }));
    }

    #[test]
    fn throttling_passes_whatever_its_status() {
        for code in ["Throttling", "ThrottlingException", "RequestThrottled", "TooManyRequestsException"] {
            assert!(!is_lasting(&answer(400, code)) && !is_lasting(&answer(403, code)), "{code}");
        }
        assert!(is_lasting(&answer(403, "AccessDenied</Code><Key>Throttling</Key><Code>")));
    }

    #[test]
    fn a_lasting_error_has_a_name() {
        for (status, code, cause) in [
            (301, "PermanentRedirect", "region"),
            (400, "AuthorizationHeaderMalformed", "region"),
            (400, "ExpiredToken", "has expired"),
            (403, "SignatureDoesNotMatch", "credentials are not valid"),
            (403, "AccessDenied", "right is missing"),
            (404, "NoSuchBucket", "no such bucket"),
            (413, "", "too large"),
            (400, "EntityTooLarge", "too large"),
            (501, "NotImplemented", "does not support"),
            (507, "XMinioStorageFull", "refuses for now"),
        ] {
            let described = describe(&answer(status, code));
            assert!(described.contains(cause) && described.contains(code), "{described}");
        }
    }

    #[test]
    fn a_long_error_keeps_its_answer() {
        let source = Box::new(answer(403, "AccessDenied"));
        let described = describe(&Error::PermissionDenied { path: "log/1,".repeat(1000), source });
        assert!(described.len() < 500 && described.contains("AccessDenied"), "{described}");
    }
}
