//! Percent-encodes the characters of a request target that people type and hyper rejects.

use decube_http2::percent_encode_target;

/// Returns `received` with an encoded target, if it begins with a request line that needs one.
pub(crate) fn encode_request_line(received: &[u8]) -> Option<Vec<u8>> {
    let method_length = received.iter().position(|byte| !byte.is_ascii_uppercase())?;
    let (method, rest) = received.split_at(method_length);
    let rest = rest.strip_prefix(b" /").filter(|_| !method.is_empty())?;
    let (target, rest) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace)?);
    Some([method, b" /", &percent_encode_target(target)?, rest].concat())
}
