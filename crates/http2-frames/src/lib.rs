//! What the servers and the gRPC client do with the bytes between h2 and a socket.

pub mod frames;
mod headers;
mod send_buffer;

pub use headers::{HeaderRoom, Headers};
pub use send_buffer::SendBuffer;

/// The first bytes of every HTTP/2 client (RFC 9113, section 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
