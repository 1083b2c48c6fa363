//! `/console`: the page needs no password and may load nothing else. `.ci/console` uses it in a browser.

use reqwest::Method;
use serde_json::Value;
use test_support::{
    http_support::{Narad, answer},
    secured::{ROOT_PASSWORD, Secured},
};

#[tokio::test(flavor = "multi_thread")]
async fn the_page_and_its_files_are_served_without_a_password() {
    let narad = Secured::start().await;
    // The client follows the redirect.
    let page = narad.open(Method::GET, "/console", &Value::Null).await.is(200);
    assert!(page.text.starts_with("<!doctype html>"), "{page:?}");
    let policy = page.headers["content-security-policy"].to_str().unwrap();
    for rule in ["default-src 'none'", "script-src 'self'", "frame-ancestors 'none'", "form-action 'none'"] {
        assert!(policy.split("; ").any(|found| found == rule), "{rule}: {policy}");
    }
    assert_eq!(page.headers["x-content-type-options"], "nosniff");
    assert_eq!(page.headers["referrer-policy"], "no-referrer");

    let script = narad.open(Method::GET, "/console/app.js", &Value::Null).await.is(200);
    assert_eq!(script.headers["content-type"], "text/javascript; charset=utf-8");
    let again = narad.request(Method::GET, "/console/app.js", &Value::Null);
    let again = answer(again.header("if-none-match", &script.headers["etag"])).await.is(304);
    assert_eq!((again.text.as_str(), &again.headers["etag"]), ("", &script.headers["etag"]));

    narad.open(Method::GET, "/console/other.js", &Value::Null).await.error(404);
    narad.open(Method::POST, "/console/", &Value::Null).await.error(405);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_does_not_ask_for_the_password_that_the_console_asks_for() {
    let narad = Secured::start().await;
    for password in ["wrong", ROOT_PASSWORD] {
        let request = narad.request(Method::GET, "/v1/topics", &Value::Null).header("narad-console", "1");
        let asked = answer(request.basic_auth("admin", Some(password))).await;
        let challenge = asked.headers.get("www-authenticate").map(|value| value.to_str().unwrap());
        let expected = (password == "wrong").then_some("Console realm=\"narad\"");
        assert_eq!(challenge, expected, "{asked:?}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_can_be_turned_off() {
    let narad = Narad::start_with(|config| config.http.console = false).await;
    for path in ["/console", "/console/", "/console/app.js"] {
        narad.get(path).await.error(404);
    }
    narad.stop().await;
}
