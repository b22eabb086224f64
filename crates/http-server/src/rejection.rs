//! Errors that the server sends without the application, in the shape of the REST API's errors.

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use aws_lc_rs::rand::{SystemRandom, generate};
use decube_http2::OverBudget;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};

pub(crate) struct Rejection {
    status: StatusCode,
    code: &'static str,
    message: String,
}

impl Rejection {
    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", message)
    }

    pub(crate) fn malformed(reason: impl Display) -> Self {
        Self::invalid(format_args!("this is not a valid HTTP request: {reason}"))
    }

    pub(crate) fn tls_required() -> Self {
        let message = "this listener speaks TLS: write https:// instead of http://";
        Self::new(StatusCode::BAD_REQUEST, "tls_required", message)
    }

    pub(crate) fn timeout(limit: Duration) -> Self {
        let message = format!("the request did not arrive within {} s", limit.as_secs_f64());
        Self::new(StatusCode::REQUEST_TIMEOUT, "timeout", message)
    }

    pub(crate) fn head_too_large(limit: usize) -> Self {
        let message = format!("request line and headers have more than {limit} bytes");
        Self::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "too_large", message)
    }

    pub(crate) fn unimplemented(message: &str) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, "unimplemented", message)
    }

    pub(crate) fn unavailable(message: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    pub(crate) fn over_budget(reason: OverBudget) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "exhausted", reason)
    }

    pub(crate) fn http2_not_negotiated() -> Self {
        let message = "HTTP/2 must be negotiated in a TLS handshake: use HTTP/1.1";
        Self::new(StatusCode::HTTP_VERSION_NOT_SUPPORTED, "invalid", message)
    }

    fn new(status: StatusCode, code: &'static str, message: impl Display) -> Self {
        Self { status, code, message: message.to_string() }
    }

    pub(crate) fn response(&self) -> Response<Vec<u8>> {
        let (code, message) = (self.code, serde_json::Value::from(self.message.as_str()));
        let error = format!(r#"{{"code":"{code}","message":{message},"details":{{}}}}"#);
        let body = format!("{{\"error\":{error}}}\n").into_bytes();
        let length = body.len();
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(CONTENT_LENGTH, length.into());
        if let Some(id) = new_request_id() {
            headers.insert("x-request-id", id);
        }
        if matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            headers.insert(RETRY_AFTER, 1.into());
        }
        response
    }

    /// The last response of an HTTP/1.1 connection that hyper does not serve, or no longer.
    pub(crate) fn to_http1(&self) -> Vec<u8> {
        let (head, body) = self.response().into_parts();
        let start = format!("HTTP/1.1 {}\r\ndate: {}\r\n", head.status, date());
        let mut bytes = start.into_bytes();
        for (name, value) in &head.headers {
            bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        [&bytes, b"connection: close\r\n\r\n".as_slice(), &body].concat()
    }
}

/// The value of a `Date` header.
#[expect(clippy::disallowed_methods, reason = "hyper uses the same clock for HTTP/1.1")]
pub(crate) fn date() -> String {
    httpdate::fmt_http_date(SystemTime::now())
}

/// 24 hexadecimal digits, like the application's ids.
fn new_request_id() -> Option<HeaderValue> {
    let random = u128::from_be_bytes(generate(&SystemRandom::new()).ok()?.expose());
    format!("{:024x}", random >> 32).try_into().ok()
}
