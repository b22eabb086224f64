//! The sockets and limits of a server.

use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use decube_http2::BudgetLimits;
use decube_tls::ListenerTls;

/// Stands for no limit, and does not overflow the runtime's timer.
const UNLIMITED: Duration = Duration::from_secs(1 << 28);

/// What a server listens on.
pub struct Options {
    pub listener: Option<TcpListener>,
    /// It never has TLS.
    pub unix_listener: Option<UnixListener>,
    pub tls: Option<Arc<ListenerTls>>,
    pub limits: Limits,
}

/// The limits of a server's connections.
#[derive(Clone, Debug)]
pub struct Limits {
    /// A request must arrive completely within this time, or gets a 408. A client that accepts no
    /// bytes of a response for this time loses it. Slow readers do not.
    pub timeout: Duration,
    /// For paths with these ends, `timeout` applies to each wait for more of the request's body.
    pub streamed_suffixes: Vec<Vec<u8>>,
    /// How long a connection stays open after its last response.
    pub keep_alive: Duration,
    /// From the start of a connection to the end of its TLS handshake.
    pub handshake_timeout: Duration,
    /// A request with a larger target and headers gets a 431.
    pub header_bytes_max: usize,
    /// Further connections evict unknown ones, or get a 503. As many again may be in their handshake.
    pub connections_max: usize,
    pub budget: BudgetLimits,
    /// Makes it a port for gRPC.
    pub grpc: Option<GrpcLimits>,
}

/// A port for gRPC speaks only HTTP/2, also without TLS. Its streams and connections may be idle for
/// any time, as long as the client acknowledges pings. The application limits the time for a message.
#[derive(Clone, Copy, Debug)]
pub struct GrpcLimits {
    /// Open streams of a connection.
    pub streams_max: u32,
    /// A stream is reset if its client accepts nothing of the response for this time.
    pub stall_timeout: Duration,
    pub ping_interval: Duration,
    pub ping_timeout: Duration,
}

impl Limits {
    /// How long a client may delay the body of a request.
    pub(crate) fn request_timeout(&self) -> Duration {
        if self.grpc.is_some() { UNLIMITED } else { self.timeout }
    }
}
