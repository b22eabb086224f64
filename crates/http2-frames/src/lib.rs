//! What the etcd port and the gRPC port do with a client's bytes before h2 reads them.

pub mod frames;
mod headers;

pub use headers::{HeaderRoom, Headers};

/// The first bytes of every HTTP/2 client (RFC 9113, section 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
