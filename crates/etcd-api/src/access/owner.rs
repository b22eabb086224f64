//! Lets the owner of the server find its token for this port (`decube.client.local_token`).
//!
//! The response names the file with the token, and proves to know it at the address that the client
//! reached. So a client never sends the token to another program that names this file.

use std::fmt::{self, Write};
use std::net::SocketAddr;

use aws_lc_rs::hmac;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, Uri};

use crate::grpc::ReplyBody;

/// The same path as on the REST port.
pub(crate) const LOCAL_ACCESS: &str = "/api/v1/local-access";

/// The token of the server's owner.
#[derive(Clone)]
pub struct OwnerToken {
    /// The path of a file with the token, which only the owner can read.
    pub file: String,
    /// A random text that is new at each start.
    pub token: String,
}

impl fmt::Debug for OwnerToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("OwnerToken").field("file", &self.file).finish_non_exhaustive()
    }
}

impl OwnerToken {
    /// The response to a request for [`LOCAL_ACCESS`] that arrived at `address`.
    pub(crate) fn prove(&self, uri: &Uri, address: SocketAddr) -> Response<ReplyBody> {
        let nonce = uri.query().and_then(|query| query.strip_prefix("nonce=")).unwrap_or_default();
        let signed = format!("{nonce} {} {}", address.ip().to_canonical(), address.port());
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.token.as_bytes());
        let mut proof = String::new();
        for byte in hmac::sign(&key, signed.as_bytes()).as_ref() {
            // Writing to a string cannot fail.
            let _ = write!(proof, "{byte:02x}");
        }
        let body = serde_json::json!({ "file": self.file, "proof": proof }).to_string();
        let mut response = Response::new(ReplyBody::Plain(body.into()));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}
