//! Validates the head of a request, and gives it one form for all versions of HTTP.
//!
//! * The host of a target like `http://host/path` replaces `Host`.
//! * `chunked` is the only transfer coding.
//! * A request to upgrade is a normal request, which the application may accept with a 101.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use http::header::{CONNECTION, COOKIE, HOST, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Uri, Version};

use crate::rejection::Rejection;

/// A request without its body.
pub struct Head {
    pub method: Method,
    /// Its path is ASCII.
    pub target: Uri,
    pub version: Version,
    pub headers: HeaderMap,
    /// The protocol to which the client wants to switch. `headers` lack it.
    pub upgrade: Option<HeaderValue>,
    pub peer: Arc<Peer>,
}

/// The other side of a connection.
pub struct Peer {
    pub endpoints: Endpoints,
    pub has_tls: bool,
    /// The client's certificate in DER, which the handshake has verified.
    pub certificate: Option<Vec<u8>>,
}

/// The addresses of a connection.
pub enum Endpoints {
    Tcp { client: SocketAddr, server: SocketAddr },
    Unix { path: PathBuf },
}

impl Head {
    pub(crate) fn new(parts: Parts, peer: Arc<Peer>, bytes_max: usize) -> Result<Self, Rejection> {
        validate(&parts, bytes_max)?;
        let Parts { method, uri: target, version, mut headers, .. } = parts;
        // HTTP/1.1 needs exactly one `Host` even so, which the application checks.
        let replaces_host = headers.get_all(HOST).iter().count() == 1;
        if let Some(authority) = target.authority().filter(|_| replaces_host) {
            headers.insert(HOST, authority.as_str().try_into().map_err(Rejection::malformed)?);
        }
        if version == Version::HTTP_2 {
            join_cookies(&mut headers)?;
        }
        let upgrade = if asks_for_upgrade(&headers) { headers.remove(UPGRADE) } else { None };
        Ok(Self { method, target, version, headers, upgrade, peer })
    }

    /// Whether the client sends the body only after `100 Continue`.
    pub(crate) fn expects_continue(&self) -> bool {
        self.version != Version::HTTP_10 && decube_http2::expects_continue(&self.headers)
    }
}

fn validate(parts: &Parts, bytes_max: usize) -> Result<(), Rejection> {
    if parts.method == Method::CONNECT {
        return Err(Rejection::unimplemented("this server is not a proxy"));
    }
    let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
    let fields = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    if target.len() + fields.sum::<usize>() > bytes_max {
        return Err(Rejection::head_too_large(bytes_max));
    }
    if parts.uri.path().is_empty() || !parts.uri.path().is_ascii() {
        return Err(Rejection::malformed("invalid request target"));
    }
    let mut codings = parts.headers.get_all(TRANSFER_ENCODING).iter();
    if codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        return Err(Rejection::unimplemented("the only supported transfer-encoding is chunked"));
    }
    Ok(())
}

/// HTTP/2 sends each cookie as a field of its own (RFC 9113, 8.2.3).
fn join_cookies(headers: &mut HeaderMap) -> Result<(), Rejection> {
    let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = cookies.join(b"; ".as_slice());
        headers.insert(COOKIE, joined.try_into().map_err(Rejection::malformed)?);
    }
    Ok(())
}

fn asks_for_upgrade(headers: &HeaderMap) -> bool {
    let values = headers.get_all(CONNECTION).iter();
    let mut options = values.flat_map(|value| value.as_bytes().split(|&byte| byte == b','));
    options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"upgrade"))
}
