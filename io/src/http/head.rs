//! The rules of RFC 9110 and RFC 9112 for the heads of requests and responses, on every port.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use hyper::header::{
    CONNECTION, EXPECT, HOST, HeaderValue, RETRY_AFTER, TRANSFER_ENCODING, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Method, StatusCode};

use super::{HttpRefusal, HttpResponse, RequestHead};

/// The methods that services see. Each service decides which of them a path allows.
const METHODS: [Method; 8] = [
    Method::GET,
    Method::HEAD,
    Method::POST,
    Method::PUT,
    Method::PATCH,
    Method::DELETE,
    Method::OPTIONS,
    Method::TRACE,
];
/// The `Retry-After` of a response whose service names no time.
const RETRY_AFTER_S: u16 = 1;

/// Refuses a head that no service may accept. The host of an absolute-form target replaces `Host`.
pub(super) fn check_request(head: &mut RequestHead) -> Result<(), HttpRefusal> {
    let refuse = |status, message: &str| Err(HttpRefusal::new(status, message));
    let are_all = |name, expected: &[u8]| {
        let mut values = head.headers.get_all(name).iter();
        values.all(|value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(expected))
    };
    if !METHODS.contains(&head.method) {
        return refuse(StatusCode::NOT_IMPLEMENTED, "unknown method");
    }
    if !are_all(TRANSFER_ENCODING, b"chunked") {
        let message = "unsupported Transfer-Encoding; use chunked";
        return refuse(StatusCode::NOT_IMPLEMENTED, message);
    }
    if !are_all(EXPECT, b"100-continue") {
        let message = "unsupported Expect; use 100-continue";
        return refuse(StatusCode::EXPECTATION_FAILED, message);
    }
    if !head.uri.path().starts_with('/') && !is_server_options(head) {
        return refuse(StatusCode::BAD_REQUEST, "the request target has no path");
    }
    check_host(head).map_err(|message| HttpRefusal::new(StatusCode::BAD_REQUEST, message))
}

/// Whether the request is `OPTIONS *`, which asks about the server and not about a path.
pub(super) fn is_server_options(head: &RequestHead) -> bool {
    head.method == Method::OPTIONS && head.uri.path() == "*"
}

/// A missing `Host` is accepted, because the health checks of load balancers often omit it.
fn check_host(head: &mut RequestHead) -> Result<(), &'static str> {
    let mut hosts = head.headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(_), Some(_)) => return Err("the Host header is repeated"),
        (Some(host), _) if !is_host(host.as_bytes()) => return Err("the Host header is invalid"),
        _ => {}
    }
    if let Some(authority) = head.uri.authority() {
        let host = HeaderValue::from_str(authority.as_str()).ok();
        let host = host.filter(|host| is_host(host.as_bytes()));
        let host = host.ok_or("the host of the request target is invalid")?;
        head.headers.insert(HOST, host);
    }
    Ok(())
}

/// Whether `text` has only the characters of a host and a port.
fn is_host(text: &[u8]) -> bool {
    let is_allowed =
        |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(byte);
    text.iter().all(is_allowed)
}

/// Adds the headers that no service should have to remember.
pub(super) fn complete_response(response: &mut HttpResponse) {
    let may_retry = matches!(
        response.status(),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    );
    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if may_retry && !headers.contains_key(RETRY_AFTER) {
        headers.insert(RETRY_AFTER, RETRY_AFTER_S.into());
    }
}

/// Closes the connection after the response.
pub(super) fn close_after(response: &mut HttpResponse) {
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
}

/// Formats a time in Unix milliseconds as the value of a header such as `Last-Modified`.
pub fn http_date(unix_ms: u64) -> String {
    /// The end of the year 9999, the last time that the format can express.
    const LATEST_S: u64 = 253_402_300_799;
    let since_epoch = Duration::from_secs((unix_ms / 1_000).min(LATEST_S));
    httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + since_epoch)
}

/// Serializes the head of a response that is sent without hyper.
pub(super) fn serialize_response(response: &HttpResponse) -> String {
    let date = httpdate::fmt_http_date(SystemTime::now());
    let mut head = format!("HTTP/1.1 {}\r\ndate: {date}\r\n", response.status());
    for (name, value) in response.headers() {
        let value = value.to_str().unwrap_or_default();
        write!(head, "{name}: {value}\r\n").expect("writing to memory cannot fail");
    }
    head + "\r\n"
}
