//! Builds and validates the head of a request from its fields (RFC 9113, section 8).
//!
//! The URI has only the path and query. `:authority` becomes `Host`, and is not parsed: gRPC
//! clients send values such as `#initially=[http://a:2379]`, `a:1,b:2` or the path of a socket.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, EXPECT, HOST, TE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, Version};

use crate::hpack::{Field, Name};

/// The largest capacity of a `HeaderMap` that suits most requests.
const USUAL_HEADERS_MAX: usize = 6;

/// The entry of a header in a `HeaderMap`, with its spare capacity.
const HEADER_ENTRY_BYTES: usize = 160;

/// Why a request is not passed on.
#[derive(Clone, Copy)]
pub(crate) enum InvalidHead {
    Malformed,
    TooLarge,
}

pub(crate) struct HeadBuilder {
    method: Option<Bytes>,
    scheme: Option<Bytes>,
    authority: Option<Bytes>,
    path: Option<Bytes>,
    headers: HeaderMap,
    bytes_left: usize,
    error: Option<InvalidHead>,
}

impl HeadBuilder {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let (method, scheme, authority, path, error) = Default::default();
        let headers = HeaderMap::with_capacity(USUAL_HEADERS_MAX);
        Self { method, scheme, authority, path, headers, bytes_left: bytes_max, error }
    }

    /// After an error, fields are ignored: a few bytes can refer to many large ones.
    pub(crate) fn add(&mut self, field: &Field) {
        if self.error.is_none() {
            self.error = self.try_add(field).err();
        }
    }

    fn try_add(&mut self, field: &Field) -> Result<(), InvalidHead> {
        self.bytes_left = self.bytes_left.checked_sub(field.size()).ok_or(InvalidHead::TooLarge)?;
        let value = field.value.clone();
        let pseudo_header = match &field.name {
            Name::Method => &mut self.method,
            Name::Scheme => &mut self.scheme,
            Name::Authority => &mut self.authority,
            Name::Path => &mut self.path,
            Name::Regular(name) if is_allowed_in_request(name, &value) => {
                let value = HeaderValue::from_maybe_shared(value).map_err(malformed)?;
                self.headers.try_append(name, value).map_err(|_| InvalidHead::TooLarge)?;
                return Ok(());
            }
            Name::Regular(_) | Name::Invalid => return Err(InvalidHead::Malformed),
        };
        // Each comes once, and before the regular headers.
        if pseudo_header.replace(value).is_some() || !self.headers.is_empty() {
            return Err(InvalidHead::Malformed);
        }
        Ok(())
    }

    /// Whether the fields are valid trailers.
    pub(crate) fn are_trailers(&self) -> bool {
        let pseudo_headers = [&self.method, &self.scheme, &self.authority, &self.path];
        self.error.is_none() && pseudo_headers.into_iter().all(Option::is_none)
    }

    pub(crate) fn finish(self) -> Result<Request<()>, InvalidHead> {
        let Self { method, scheme, authority, path, mut headers, error, .. } = self;
        error.map_or(Ok(()), Err)?;
        let method = Method::from_bytes(&method.unwrap_or_default()).map_err(malformed)?;
        let mut request = Request::new(());
        match (method == Method::CONNECT, scheme, path) {
            (false, Some(_), Some(path)) => *request.uri_mut() = parse_target(path)?.into(),
            (true, None, None) => {}
            _ => return Err(InvalidHead::Malformed),
        }
        if let Some(authority) = authority.filter(|authority| !authority.is_empty()) {
            let host = HeaderValue::from_maybe_shared(authority).map_err(malformed)?;
            headers.try_insert(HOST, host).map_err(|_| InvalidHead::TooLarge)?;
        }
        *request.method_mut() = method;
        *request.version_mut() = Version::HTTP_2;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

/// The memory that the target and headers of a request take.
#[must_use]
pub fn head_bytes(target: &Uri, headers: &HeaderMap) -> usize {
    let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    let target_bytes = target.path_and_query().map_or(0, |target| target.as_str().len());
    target_bytes + fields.sum::<usize>() + headers.len() * HEADER_ENTRY_BYTES
}

/// The announced length of a request's body.
pub(crate) fn content_length(headers: &HeaderMap) -> Result<Option<u64>, InvalidHead> {
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(first) = values.next() else { return Ok(None) };
    if !first.as_bytes().iter().all(u8::is_ascii_digit) || values.any(|other| other != first) {
        return Err(InvalidHead::Malformed);
    }
    first.to_str().map_err(malformed)?.parse().map(Some).map_err(malformed)
}

/// Whether the client sends the body only after `100 Continue`.
#[must_use]
pub fn expects_continue(headers: &HeaderMap) -> bool {
    headers.get(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

/// Whether a header belongs to an HTTP/1.1 connection, and so not to HTTP/2.
pub(crate) fn is_connection_specific(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade"
    )
}

fn is_allowed_in_request(name: &HeaderName, value: &[u8]) -> bool {
    !is_connection_specific(name) || (name == TE && value.eq_ignore_ascii_case(b"trailers"))
}

/// Encodes the characters that people type in a URL and that a `Uri` rejects; `None` without any.
///
/// curl sends `?filter=size>1` as it is, and the servers of Go and Python accept it.
#[must_use]
pub fn percent_encode_target(target: &[u8]) -> Option<Vec<u8>> {
    let is_rejected = |byte: &u8| matches!(byte, b'"' | b'<' | b'>' | b'`');
    let encode = |byte| if is_rejected(byte) { format!("%{byte:02X}").into() } else { vec![*byte] };
    target.iter().any(is_rejected).then(|| target.iter().flat_map(encode).collect())
}

fn parse_target(target: Bytes) -> Result<PathAndQuery, InvalidHead> {
    if !target.starts_with(b"/") && target != "*" {
        return Err(InvalidHead::Malformed);
    }
    let target = percent_encode_target(&target).map_or(target, Bytes::from);
    PathAndQuery::from_maybe_shared(target).map_err(malformed)
}

fn malformed<E>(_: E) -> InvalidHead {
    InvalidHead::Malformed
}
