//! The start of a connection: its account, its TLS handshake, the limit on connections, and its
//! version of HTTP.
//!
//! A client gets HTTP/2 by ALPN, or on a port for gRPC. A failed handshake ends with an alert that
//! has the reason.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use decube_http2::Account;
use decube_tls::ListenerTls;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::head::{Endpoints, Peer};
use crate::rejection::Rejection;
use crate::server::Server;
use crate::socket::{LINGER_TIME, Socket, StallTimeout, Stream, WriteDeadline};
use crate::{http1, http2};

/// After this silence, the kernel checks whether the client still exists.
const TCP_KEEP_ALIVE_TIME: Duration = Duration::from_secs(60);

/// The state of a TLS session, and its smallest buffers.
const TLS_BYTES: usize = 16 << 10;

/// The name under which the budget counts the Unix socket.
const OWNER: &[u8] = b"\0owner";

const HTTP2: &[u8] = b"h2";

/// The TLS record of the fatal alert `protocol_version`.
const PROTOCOL_VERSION_ALERT: &[u8] = &[21, 3, 1, 0, 2, 2, 70];

/// What the requests of a connection share.
pub(crate) struct Client {
    pub(crate) server: Rc<Server>,
    pub(crate) peer: Arc<Peer>,
    pub(crate) account: Account,
    pub(crate) stall_timeout: StallTimeout,
}

/// A connection that is ready for HTTP.
struct Established {
    stream: Box<dyn Stream>,
    stall_timeout: StallTimeout,
    certificate: Option<Vec<u8>>,
    is_http2: bool,
}

pub(crate) async fn serve_tcp(stream: TcpStream, client: SocketAddr, server: Rc<Server>) {
    let account = server.shared.budget.open(client.ip());
    account.run(pin!(establish_and_serve(stream, client, server, &account))).await;
}

async fn establish_and_serve(
    stream: TcpStream,
    client: SocketAddr,
    server: Rc<Server>,
    account: &Account,
) {
    let mut session = account.charge();
    let Ok(address) = configure(&stream) else { return };
    let established = match &server.tls {
        None => Established::plain(stream, &server),
        Some(tls) => {
            let Some(_permit) = acquire(&server.shared.handshakes, &server).await else { return };
            session.set(TLS_BYTES);
            // Boxed, because its state is large and the connection outlives it.
            let handshake = Box::pin(handshake(stream, tls, &server, account));
            let handshake = timeout(server.limits.handshake_timeout, handshake);
            match server.shared.draining.run_until_cancelled(handshake).await {
                Some(Ok(Ok(established))) => established,
                Some(Ok(Err(error))) => {
                    return tracing::debug!(%client, %error, "a TLS handshake failed");
                }
                Some(Err(_)) | None => return,
            }
        }
    };
    let has_tls = server.tls.is_some();
    // The requests of a node do not wait among unknown ones until the application sees the first.
    if let Some(certificate) = &established.certificate {
        account.admit(certificate);
    }
    established.serve(Endpoints::Tcp { client, server: address }, has_tls, server, account).await;
}

pub(crate) async fn serve_unix(stream: UnixStream, server: Rc<Server>) {
    let Ok(address) = stream.local_addr() else { return };
    let path = address.as_pathname().map_or_default(Path::to_owned);
    let account = server.shared.budget.open(Ipv4Addr::UNSPECIFIED.into());
    account.admit(OWNER);
    let established = Established::plain(stream, &server);
    account.run(pin!(established.serve(Endpoints::Unix { path }, false, server, &account))).await;
}

/// Takes a permit, if necessary from an unknown connection.
async fn acquire<'a>(permits: &'a Semaphore, server: &Server) -> Option<SemaphorePermit<'a>> {
    loop {
        match permits.try_acquire() {
            Ok(permit) => return Some(permit),
            Err(_) if server.shared.budget.evict_unknown() => yield_now().await,
            Err(_) => return None,
        }
    }
}

/// Returns the address that the client has reached.
fn configure(stream: &TcpStream) -> io::Result<SocketAddr> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_KEEP_ALIVE_TIME))?;
    stream.local_addr()
}

async fn handshake(
    stream: TcpStream,
    tls: &ListenerTls,
    server: &Server,
    account: &Account,
) -> io::Result<Established> {
    let mut start = [0; 11];
    let length = stream.peek(&mut start).await?;
    let stall_timeout = Rc::new(server.limits.timeout.into());
    let stream = WriteDeadline::new(stream, &stall_timeout, Some(account.charge()));
    let (stream, reply, error) = match start.get(..length).unwrap_or_default() {
        // HTTP requests start with a letter, and TLS records do not.
        [first, ..] if first.is_ascii_alphabetic() => {
            (stream, Rejection::tls_required().to_http1(), io::Error::other("plain HTTP"))
        }
        // A ClientHello before TLS 1.2. rustls would name a missing extension as the reason.
        [22, _, _, _, _, 1, _, _, _, 3, ..3] => {
            (stream, PROTOCOL_VERSION_ALERT.to_vec(), io::Error::other("TLS before 1.2"))
        }
        _ => match acceptor(tls, server).accept(stream).into_fallible().await {
            Ok(stream) => {
                let session = stream.get_ref().1;
                let is_http2 = session.alpn_protocol() == Some(HTTP2);
                let leaf = session.peer_certificates().and_then(<[_]>::first);
                let certificate = leaf.map(|leaf| leaf.to_vec());
                let stream = Box::new(stream);
                return Ok(Established { stream, stall_timeout, certificate, is_http2 });
            }
            Err((error, stream)) => (stream, Vec::new(), error),
        },
    };
    let socket = Socket::new(Box::new(stream), account);
    socket.queue(&reply);
    socket.close(LINGER_TIME, &server.shared.draining).await;
    Err(error)
}

/// A full server does not offer HTTP/2, so that it can send its 503 without waiting for a request.
fn acceptor(tls: &ListenerTls, server: &Server) -> TlsAcceptor {
    let mut config = tls.current();
    if server.shared.connections.available_permits() == 0 {
        Arc::make_mut(&mut config).alpn_protocols.retain(|protocol| protocol != HTTP2);
    }
    config.into()
}

impl Established {
    fn plain(stream: impl Stream, server: &Server) -> Self {
        let stall_timeout = Rc::new(server.limits.timeout.into());
        let stream = Box::new(WriteDeadline::new(stream, &stall_timeout, None));
        Self { stream, stall_timeout, certificate: None, is_http2: false }
    }

    async fn serve(
        self,
        endpoints: Endpoints,
        has_tls: bool,
        server: Rc<Server>,
        account: &Account,
    ) {
        let Self { mut stream, stall_timeout, certificate, is_http2 } = self;
        let is_http2 = is_http2 || server.limits.grpc.is_some();
        let shared = Arc::clone(&server.shared);
        let permit = acquire(&shared.connections, &server).await.or_else(|| match endpoints {
            // The owner must still be able to inspect a full server.
            Endpoints::Unix { .. } => shared.owner_reserve.try_acquire().ok(),
            Endpoints::Tcp { server: address, .. } => {
                server.warn_that_full(address);
                None
            }
        });
        let Some(_permit) = permit else {
            let socket = Socket::new(stream, account);
            if !is_http2 {
                socket.queue(&Rejection::unavailable("too many connections: try again").to_http1());
            }
            let permit = shared.handshakes.try_acquire();
            let linger = if permit.is_ok() { LINGER_TIME } else { Duration::ZERO };
            return socket.close(linger, &shared.draining).await;
        };
        let peer = Arc::new(Peer { endpoints, has_tls, certificate });
        let client = Client { server, peer, account: account.clone(), stall_timeout };
        // Boxed, so that a connection has memory only for its own protocol.
        let (linger, socket) = if is_http2 {
            (Box::pin(http2::serve(&mut stream, client)).await, Socket::new(stream, account))
        } else {
            let socket = Socket::new(stream, account);
            (Box::pin(http1::serve(&socket, client)).await, socket)
        };
        socket.close(linger, &shared.draining).await;
    }
}
