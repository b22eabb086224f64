//! The start of a connection: its TLS handshake, the limit on connections, and its version of HTTP.
//!
//! A client gets HTTP/2 by ALPN, or on a port for gRPC. A failed handshake ends with an alert that
//! has the reason.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use decube_tls::ListenerTls;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::head::{Endpoints, Peer};
use crate::rejection::Rejection;
use crate::server::Server;
use crate::socket::{LINGER_TIME, Socket, StallTimeout, Stream, WriteDeadline};
use crate::{http1, http2};

/// After this silence, the kernel checks whether the client still exists.
const TCP_KEEP_ALIVE_TIME: Duration = Duration::from_secs(60);

const HTTP2: &[u8] = b"h2";

/// The TLS record of the fatal alert `protocol_version`.
const PROTOCOL_VERSION_ALERT: &[u8] = &[21, 3, 1, 0, 2, 2, 70];

/// What the requests of a connection share.
pub(crate) struct Client {
    pub(crate) server: Rc<Server>,
    pub(crate) peer: Arc<Peer>,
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
    let Ok(address) = configure(&stream) else { return };
    let established = match &server.tls {
        None => Established::plain(stream, &server),
        Some(tls) => {
            let Ok(_permit) = server.shared.handshakes.try_acquire() else { return };
            // Boxed, because its state is large and the connection outlives it.
            let handshake = Box::pin(handshake(stream, tls, &server));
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
    established.serve(Endpoints::Tcp { client, server: address }, has_tls, server).await;
}

pub(crate) async fn serve_unix(stream: UnixStream, server: Rc<Server>) {
    let Ok(address) = stream.local_addr() else { return };
    let path = address.as_pathname().map(Path::to_owned).unwrap_or_default();
    Established::plain(stream, &server).serve(Endpoints::Unix { path }, false, server).await;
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
) -> io::Result<Established> {
    let mut start = [0; 11];
    let length = stream.peek(&mut start).await?;
    let stall_timeout = Rc::new(server.limits.timeout.into());
    let stream = WriteDeadline::new(stream, &stall_timeout);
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
    let socket = Socket::new(Box::new(stream));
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
        let stream = Box::new(WriteDeadline::new(stream, &stall_timeout));
        Self { stream, stall_timeout, certificate: None, is_http2: false }
    }

    async fn serve(self, endpoints: Endpoints, has_tls: bool, server: Rc<Server>) {
        let Self { mut stream, stall_timeout, certificate, is_http2 } = self;
        let is_http2 = is_http2 || server.limits.grpc.is_some();
        let shared = Arc::clone(&server.shared);
        let permit = shared.connections.try_acquire().or_else(|error| match endpoints {
            // The owner must still be able to inspect a full server.
            Endpoints::Unix { .. } => shared.owner_reserve.try_acquire(),
            Endpoints::Tcp { server: address, .. } => {
                server.warn_that_full(address);
                Err(error)
            }
        });
        let Ok(_permit) = permit else {
            let socket = Socket::new(stream);
            if !is_http2 {
                socket.queue(&Rejection::unavailable("too many connections: try again").to_http1());
            }
            let permit = shared.handshakes.try_acquire();
            let linger = if permit.is_ok() { LINGER_TIME } else { Duration::ZERO };
            return socket.close(linger, &shared.draining).await;
        };
        let peer = Arc::new(Peer { endpoints, has_tls, certificate });
        let client = Client { server, peer, stall_timeout };
        // Boxed, so that a connection has memory only for its own protocol.
        let (linger, socket) = if is_http2 {
            (Box::pin(http2::serve(&mut stream, client)).await, Socket::new(stream))
        } else {
            let socket = Socket::new(stream);
            (Box::pin(http1::serve(&socket, client)).await, socket)
        };
        socket.close(linger, &shared.draining).await;
    }
}
