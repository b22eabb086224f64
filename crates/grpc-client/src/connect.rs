//! Connects to a host: name resolution, TCP, TLS and HTTP/2. Or to a Unix socket.
//!
//! The addresses of a name are tried with a short delay between them, and the first complete
//! handshake wins (RFC 8305). So a dead address does not use up the time of the others.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use decube_tls::{Connector, Socket};
use http::uri::{Authority, Scheme};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::channel::Channel;
use crate::keep_alive::KeepAlive;

/// The delay before the next address, while the previous one has not responded.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Keeps the path through a NAT open while there is no call, and so no ping. With the user timeout,
/// the interval lets a few probes get lost.
const TCP_KEEP_ALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(5));

/// Long enough for the system's resolver to try its other name servers.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The server and the timeouts of a connection.
#[derive(Clone)]
pub struct ConnectOptions {
    /// A name, or an address without brackets.
    pub host: String,
    pub port: u16,
    pub tls: Option<Connector>,
    /// Replaces `host` in the TLS handshake and in requests.
    pub server_name: Option<String>,
    /// The time limit for one address, including all handshakes.
    pub timeout: Duration,
    pub keep_alive: KeepAlive,
}

impl Channel {
    /// Connects, and returns when the server has responded in HTTP/2.
    pub async fn connect(options: ConnectOptions) -> io::Result<Self> {
        let resolving = lookup_host((options.host.as_str(), options.port));
        let mut addresses = timeout(RESOLVE_TIMEOUT, resolving).await.map_err(timed_out)??;
        let mut attempts = JoinSet::new();
        let mut failure = io::Error::other("the name has no address");
        loop {
            let address = addresses.next();
            if let Some(address) = address {
                attempts.spawn(timeout(options.timeout, connect_to(address, options.clone())));
            }
            tokio::select! {
                Some(attempt) = attempts.join_next() => {
                    match attempt?.unwrap_or_else(|late| Err(timed_out(late))) {
                        Ok(channel) => return Ok(channel),
                        Err(error) => failure = more_specific(failure, error),
                    }
                }
                () = sleep(ATTEMPT_DELAY), if address.is_some() => {}
                else => return Err(failure),
            }
        }
    }

    /// Connects to a Unix socket. It needs no keepalive pings, and gRPC's default policy would
    /// disconnect a client that sends them.
    pub async fn connect_unix(path: &Path, limit: Duration) -> io::Result<Self> {
        let connecting = async {
            let socket = UnixStream::connect(path).await?;
            Self::handshake(socket, Scheme::HTTP, Authority::from_static("localhost"), None).await
        };
        timeout(limit, connecting).await.map_err(timed_out)?
    }
}

async fn connect_to(address: SocketAddr, options: ConnectOptions) -> io::Result<Channel> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TCP_KEEP_ALIVE)?;
    // An unacknowledged request reveals a dead server long before the next ping does.
    #[cfg(target_os = "linux")]
    SockRef::from(&stream).set_tcp_user_timeout(Some(options.keep_alive.timeout))?;
    let name = options.server_name.as_ref().unwrap_or(&options.host);
    let (scheme, socket) = match &options.tls {
        Some(tls) => (Scheme::HTTPS, tls.connect(name, stream).await?),
        None => (Scheme::HTTP, Socket::Plain(stream)),
    };
    let host = if name.contains(':') { &format!("[{name}]") } else { name };
    let authority = Authority::try_from(format!("{host}:{}", options.port));
    let authority = authority.map_err(io::Error::other)?;
    Channel::handshake(socket, scheme, authority, Some(options.keep_alive)).await
}

/// Prefers a failed TLS handshake to the errors of addresses without a server.
fn more_specific(earlier: io::Error, later: io::Error) -> io::Error {
    if earlier.kind() == io::ErrorKind::InvalidData { earlier } else { later }
}

fn timed_out(_: tokio::time::error::Elapsed) -> io::Error {
    io::ErrorKind::TimedOut.into()
}
