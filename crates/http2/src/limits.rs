//! The limits of a server's connections.

use std::time::Duration;

/// What a client can make the server hold, and for how long. `None` means no limit.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Open streams of a connection. Further ones are refused.
    pub streams_max: u32,
    /// Received bytes of a stream that were not read yet; at least 64 KiB.
    pub stream_window_bytes: u32,
    /// The same for all streams of a connection; at least 64 KiB.
    pub connection_window_bytes: u32,
    /// A request with larger headers, as HPACK counts them, gets a 431.
    pub header_bytes_max: u32,
    /// For the rest of headers that continue in another frame.
    pub header_timeout: Duration,
    /// For the client's preface.
    pub preface_timeout: Duration,
    /// A connection without a request in this time is closed.
    pub first_request_timeout: Option<Duration>,
    /// How long a connection stays open after its last response.
    pub idle_timeout: Option<Duration>,
    /// A stream is reset if flow control blocks its response for this time.
    pub stall_timeout: Option<Duration>,
    pub keep_alive: Option<KeepAlive>,
    /// A client that pings more often is disconnected, by the rules of gRPC.
    pub client_ping_interval_min: Option<Duration>,
}

/// A client that is silent for `interval` gets a ping, and must send something within `timeout`.
#[derive(Clone, Copy, Debug)]
pub struct KeepAlive {
    pub interval: Duration,
    pub timeout: Duration,
}
