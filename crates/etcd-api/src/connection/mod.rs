//! One connection: HTTP/1.1 or HTTP/2, distinguished by its first bytes, with or without TLS.

mod http1;
mod http2;

use std::error::Error;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use decube_http2::{Account, Charge};
use decube_tls::{ClientName, Socket};
use http::{HeaderMap, Request};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

use self::http2::Reply;
use crate::access::{Caller, LOCAL_ACCESS};
use crate::grpc::{ACCOUNT, RequestBody};
use crate::options::ServeOptions;
use crate::router::{Handler, ResponseFuture, Shared};

/// The method in the preface of HTTP/2, which no request of HTTP/1.1 has.
const HTTP2_START: &[u8] = b"PRI ";

/// After a GOAWAY, time to read and discard the client's data. Closing earlier would reset the
/// connection, and the client would not receive the reason.
const GOAWAY_TIME: Duration = Duration::from_secs(1);

/// The most that TLS holds during its handshake, and what it usually holds afterwards.
const HANDSHAKE_BYTES: usize = 72 << 10;
const TLS_BYTES: usize = 24 << 10;

/// As in etcd. Without TCP keep-alive, a NAT or load balancer drops a quiet watch within minutes.
const TCP_KEEP_ALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(30));

/// Sets the options of a connection to or from an etcd port.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    // The last frame of a message is short and must not wait for an acknowledgement.
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&TCP_KEEP_ALIVE)
}

/// Serves the connections of one worker.
pub(crate) struct Connections<Router> {
    http2: decube_http2::Server,
    router: Arc<Router>,
    options: Arc<ServeOptions>,
    shared: Shared,
}

impl<Router: Handler> Connections<Router> {
    pub(crate) fn new(router: Router, options: Arc<ServeOptions>, shared: Shared) -> Self {
        Self { http2: http2::new_server(&options), router: Arc::new(router), options, shared }
    }

    /// Serves one connection until it ends or is evicted or, while draining, until its calls are
    /// complete.
    pub(crate) async fn serve(&self, stream: TcpStream, client: SocketAddr) {
        let account = self.shared.budget.open(client.ip());
        if self.shared.tls.is_none() {
            self.admit(&account, None, &HeaderMap::new());
        }
        let served = pin!(ACCOUNT.scope(account.clone(), self.serve_stream(stream, &account)));
        account.run(served).await;
    }

    async fn serve_stream(&self, stream: TcpStream, account: &Account) {
        if let Err(error) = configure(&stream) {
            tracing::debug!(%error, "cannot set the options of a socket");
        }
        let Ok(address) = stream.local_addr() else { return };
        let mut session = account.charge();
        let accepted = tokio::select! {
            accepted = self.accept(stream, &mut session) => accepted,
            () = self.shared.draining.cancelled() => return,
        };
        let ended = match accepted {
            Ok((socket, start)) => {
                let name = socket.client_name().map(Arc::new);
                tokio::select! {
                    biased;
                    () = self.shared.revocations.wait_for(name.as_deref()) => {
                        let user = name.as_ref().map(|name| name.user.as_str());
                        tracing::info!(user, "closed a connection with a revoked certificate");
                        Ok(())
                    }
                    ended = self.serve_http(socket, start, name.clone(), address, account) => ended,
                }
            }
            Err(error) => Err(error.into()),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "connection ended");
        }
    }

    /// Counts a connection for the user of its certificate or these headers, if there is one.
    fn admit(
        &self,
        account: &Account,
        name: Option<&Arc<ClientName>>,
        headers: &HeaderMap,
    ) -> bool {
        let user = self.router.user_of(name, headers);
        user.map(|user| account.admit(user.as_bytes())).is_some()
    }

    /// Returns the socket, and enough of its first bytes to tell the protocol.
    async fn accept(&self, stream: TcpStream, session: &mut Charge) -> io::Result<(Socket, Bytes)> {
        let mut socket = self.handshake(stream, session).await?;
        let mut start = BytesMut::with_capacity(HTTP2_START.len());
        let read_start = async {
            while start.len() < HTTP2_START.len() && socket.read_buf(&mut start).await? > 0 {}
            io::Result::Ok(())
        };
        timeout(self.options.first_byte_timeout, read_start).await??;
        Ok((socket, start.freeze()))
    }

    /// Waits for the first byte, and does the TLS handshake if TLS is served.
    async fn handshake(&self, stream: TcpStream, session: &mut Charge) -> io::Result<Socket> {
        timeout(self.options.first_byte_timeout, stream.readable()).await??;
        let Some(tls) = &self.shared.tls else { return Ok(Socket::Plain(stream)) };
        let client = stream.peer_addr();
        session.set(HANDSHAKE_BYTES);
        // Boxed, because the handshake state is large and the connection outlives it.
        let accepted = Box::pin(tls.accept(stream)).await;
        session.set(TLS_BYTES);
        accepted.inspect_err(|error| {
            // Probes that only check whether the port is open send nothing.
            if error.kind() != io::ErrorKind::UnexpectedEof {
                let client = client.map_or_else(|_gone| "gone".to_owned(), |at| at.to_string());
                tracing::info!(%client, %error, "a TLS handshake failed");
            }
        })
    }

    /// Serves HTTP. `address` is the one that the client reached.
    async fn serve_http(
        &self,
        mut socket: Socket,
        start: Bytes,
        name: Option<Arc<ClientName>>,
        address: SocketAddr,
        account: &Account,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let admit = |headers: &HeaderMap| self.admit(account, name.as_ref(), headers);
        if self.shared.tls.is_some() {
            admit(&HeaderMap::new());
        }
        // Only the first valid credentials of a connection are checked twice.
        let has_credentials = AtomicBool::new(false);
        let handle = |request: Request<RequestBody>| -> ResponseFuture {
            if !has_credentials.load(Ordering::Relaxed) && Caller::may_be_in(request.headers()) {
                has_credentials.store(admit(request.headers()), Ordering::Relaxed);
            }
            match &self.options.owner {
                Some(owner) if request.uri().path() == LOCAL_ACCESS => {
                    Box::pin(ready(Ok(owner.prove(request.uri(), address))))
                }
                _ => self.router.handle(request, name.as_ref()),
            }
        };
        // A token of its own, because each poll takes its lock.
        let shutdown = self.shared.draining.child_token().cancelled_owned();
        if !start.starts_with(HTTP2_START) {
            // Boxed, so that gRPC's connections have no memory for it.
            let served = http1::serve((socket, start), &self.options, account, shutdown, handle);
            return Box::pin(served).await;
        }
        let accept =
            |request: Request<_>| Some(Reply::Pending(handle(request.map(RequestBody::Http2))));
        let served = self.http2.serve(&mut socket, &start, account, shutdown, accept).await;
        let close = async {
            socket.shutdown().await?;
            copy(&mut socket, &mut sink()).await
        };
        // The connection ends whether or not the client received the reason.
        let _ = timeout(GOAWAY_TIME, close).await;
        Ok(served?)
    }
}
