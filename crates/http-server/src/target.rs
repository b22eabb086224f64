//! Percent-encodes the characters of a request target that people type and hyper rejects.
//!
//! curl sends `?filter=size>1` as it is, and the servers of Go and Python accept it.

use std::io::Write;

const REJECTED: &[u8] = b"\"<>`";

/// Returns `received` with an encoded target, if it begins with a request line that needs one.
pub(crate) fn encode_request_line(received: &[u8]) -> Option<Vec<u8>> {
    let method_length = received.iter().position(|byte| !byte.is_ascii_uppercase())?;
    let (method, rest) = received.split_at(method_length);
    let rest = rest.strip_prefix(b" /").filter(|_| !method.is_empty())?;
    let (target, rest) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace)?);
    if !target.iter().any(|byte| REJECTED.contains(byte)) {
        return None;
    }
    let mut encoded = [method, b" /"].concat();
    for byte in target {
        if REJECTED.contains(byte) {
            write!(encoded, "%{byte:02X}").ok()?;
        } else {
            encoded.push(*byte);
        }
    }
    encoded.extend_from_slice(rest);
    Some(encoded)
}
