//! Settings of the port, with a limit for everything that a client can make the server hold.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::thread;
use std::time::Duration;

use decube_http2::BudgetLimits;
use decube_tls::TlsFiles;

use crate::access::OwnerToken;
use crate::auth::JwtOptions;
use crate::forward::FindPrimary;

/// When anonymous clients are denied access to the keys that the authenticated APIs rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardMode {
    /// While the store has jobs, or objects of the Kubernetes API.
    ByData,
    /// Whatever the store has, because this server runs the orchestrator.
    Always,
    /// Never: anonymous clients may do what the owner may.
    Never,
}

/// The settings of an [`crate::EtcdServer`].
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// Where to listen; port 0 takes a free one.
    pub address: SocketAddr,
    /// The certificate to serve with; `None`: without TLS.
    pub tls: Option<TlsFiles>,
    /// How often the certificate files are checked for changes.
    pub tls_reload_interval: Duration,
    /// Limit from the first byte to the end of the handshake.
    pub tls_handshake_timeout: Duration,
    /// When the store is guarded.
    pub guard: GuardMode,
    /// Identifies the owner of the server; `None`: no client is the owner.
    pub owner: Option<OwnerToken>,
    /// How long a token of an etcd user is valid: since its last use, or a JSON Web Token since it
    /// was issued.
    pub auth_token_ttl: Duration,
    /// Uses JSON Web Tokens; `None`: simple tokens.
    pub jwt: Option<JwtOptions>,
    /// The cost of hashing a password; each step doubles the time.
    pub bcrypt_cost: u32,
    /// Finds the primary to which a standby forwards calls; `None`: no forwarding.
    pub primary: Option<FindPrimary>,
    /// How long a call waits until a primary is found and connected.
    pub primary_timeout: Duration,
    /// Client URLs in member lists; empty: the listening address.
    pub advertise_client_urls: Vec<String>,
    /// Peer URLs in member lists; nothing connects to them.
    pub advertise_peer_urls: Vec<String>,
    /// The member's name in lists.
    pub member_name: String,
    /// The product's version, reported together with etcd's.
    pub product_version: String,
    /// Worker threads. By default they leave one core to the writer: if they compete with it,
    /// commits get smaller, and each write costs more.
    pub workers: NonZeroUsize,
    /// Larger writes get etcd's error; gRPC's own limit is 512 KiB higher.
    pub request_bytes_max: usize,
    /// Total size of incomplete messages, for each worker.
    pub receive_buffer_bytes_max: usize,
    /// Time limit for receiving the rest of a message.
    pub receive_timeout: Duration,
    /// Further connections evict unknown ones, or are closed at once.
    pub connections_max: usize,
    /// The memory for all connections, their calls and their incomplete messages.
    pub budget: BudgetLimits,
    /// Concurrent calls of one connection.
    pub streams_per_connection_max: u32,
    /// Size of one call's headers, as HTTP/2 counts it.
    pub header_bytes_max: u32,
    /// A connection whose protocol is still unknown after this time is closed.
    pub first_byte_timeout: Duration,
    /// A connection that is silent for this time gets a ping.
    pub ping_interval: Duration,
    /// A connection that does not respond to a ping in this time is closed.
    pub ping_timeout: Duration,
    /// A client that pings more often during a call is disconnected.
    pub client_ping_interval_min: Duration,
    /// Interval of progress notices for watchers that request them; at least 100 ms.
    pub watch_progress_notify_interval: Duration,
}

impl ServeOptions {
    /// The defaults, which are etcd's where etcd has the setting.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            address,
            tls: None,
            tls_reload_interval: Duration::from_secs(3),
            tls_handshake_timeout: Duration::from_secs(10),
            guard: GuardMode::ByData,
            owner: None,
            auth_token_ttl: Duration::from_secs(300),
            jwt: None,
            bcrypt_cost: 10,
            primary: None,
            primary_timeout: Duration::from_secs(3),
            advertise_client_urls: Vec::new(),
            advertise_peer_urls: Vec::new(),
            member_name: "default".to_owned(),
            product_version: env!("CARGO_PKG_VERSION").to_owned(),
            workers: NonZeroUsize::new((cores - 1).min(4)).unwrap_or(NonZeroUsize::MIN),
            request_bytes_max: 1536 * 1024,
            receive_buffer_bytes_max: 128 << 20,
            receive_timeout: Duration::from_secs(60),
            connections_max: 20_000,
            budget: BudgetLimits::default(),
            streams_per_connection_max: 10_000,
            header_bytes_max: 256 << 10,
            first_byte_timeout: Duration::from_secs(15),
            ping_interval: Duration::from_hours(2),
            ping_timeout: Duration::from_secs(20),
            client_ping_interval_min: Duration::from_secs(5),
            watch_progress_notify_interval: Duration::from_mins(10),
        }
    }

    /// gRPC's own limit for a received message. As in etcd, it is above the request limit, so that
    /// a request that is slightly too large gets etcd's error.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + (512 << 10)
    }
}
