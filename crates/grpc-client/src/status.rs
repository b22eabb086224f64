//! The status of a failed call, from the server or from the transport.

use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode;

const OK: u8 = 0;
const UNKNOWN: u8 = 2;
const DEADLINE_EXCEEDED: u8 = 4;
const PERMISSION_DENIED: u8 = 7;
const UNIMPLEMENTED: u8 = 12;
const INTERNAL: u8 = 13;
const UNAVAILABLE: u8 = 14;
const UNAUTHENTICATED: u8 = 16;

/// Why a call failed.
#[derive(Debug)]
pub struct Status {
    /// The gRPC status code.
    pub code: u8,
    /// The server's message, or the transport's.
    pub message: String,
    /// False only if the server has certainly not processed the request.
    pub maybe_sent: bool,
}

impl Status {
    /// A violation of the protocol, or a defect.
    pub fn internal(message: impl Into<String>) -> Self {
        Self { code: INTERNAL, message: message.into(), maybe_sent: true }
    }

    /// A request that did not reach the server.
    pub fn not_sent(message: impl Into<String>) -> Self {
        Self { code: UNAVAILABLE, message: message.into(), maybe_sent: false }
    }

    pub(crate) fn connection_lost(message: impl Into<String>) -> Self {
        Self { code: UNAVAILABLE, message: message.into(), maybe_sent: true }
    }

    pub(crate) fn is_connection_lost(&self) -> bool {
        self.code == UNAVAILABLE && self.maybe_sent
    }

    pub(crate) fn deadline_exceeded() -> Self {
        Self { code: DEADLINE_EXCEEDED, message: "deadline exceeded".to_owned(), maybe_sent: true }
    }

    /// The outcome of a call, if the headers are its trailers.
    pub(crate) fn from_trailers(headers: &HeaderMap) -> Option<Result<(), Self>> {
        let code = headers.get("grpc-status")?.to_str().ok();
        let code = code.and_then(|code| code.parse().ok()).unwrap_or(UNKNOWN);
        if code == OK {
            return Some(Ok(()));
        }
        let encoded = headers.get("grpc-message").map(http::HeaderValue::as_bytes);
        let message = percent_decode(encoded.unwrap_or_default()).decode_utf8_lossy().into_owned();
        Some(Err(Self { code, message, maybe_sent: true }))
    }

    /// The status for a response of a proxy, or of a server without gRPC
    /// (<https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md>).
    pub(crate) fn from_http(status: StatusCode) -> Self {
        let code = match status.as_u16() {
            400 => INTERNAL,
            401 => UNAUTHENTICATED,
            403 => PERMISSION_DENIED,
            404 => UNIMPLEMENTED,
            429 | 502..=504 => UNAVAILABLE,
            _ => UNKNOWN,
        };
        Self { code, message: format!("the response is HTTP {status}, not gRPC"), maybe_sent: true }
    }
}
