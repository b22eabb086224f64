//! A worker's connection to the etcd port of another server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_tls::{ClientTls, Socket};
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body_util::{Either, Full};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::grpc::{Relayed, ReplyBody, RequestBody, error_response};
use crate::options::ServeOptions;
use crate::status;

/// Time limit for connecting, including handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval and time limit of pings during calls, to detect that the machine is gone. More frequent
/// pings, or pings without a call, would make the server disconnect.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval of checks for a failover, and the time that calls to the replaced server have to finish.
const FAILOVER_CHECK: Duration = Duration::from_millis(500);

/// Flow-control windows of a call and of the connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// The body of a forwarded call: streamed, or already read.
pub(crate) type Body = Either<RequestBody, Full<Bytes>>;

/// Whether another server has taken over from the one at an address.
type IsReplaced = dyn Fn(&str) -> bool + Send + Sync;

/// A connection for forwarded calls. It connects on demand, to one server at a time.
pub(crate) struct Link {
    /// If this port uses TLS, the other one does too.
    tls: Option<ClientTls>,
    /// The other port uses TLS, but no CA is configured to verify its certificate.
    cannot_verify: bool,
    is_replaced: Arc<IsReplaced>,
    connection: Mutex<Option<Connection>>,
}

#[derive(Clone)]
pub(crate) struct Connection {
    address: String,
    requests: SendRequest<Body>,
}

impl Link {
    pub(crate) fn new(options: &ServeOptions, is_replaced: Arc<IsReplaced>) -> Self {
        let trusted = options.tls.clone().filter(|files| files.ca_file.is_some());
        let tls = trusted.and_then(|files| {
            let opened = ClientTls::open(files);
            opened
                .inspect_err(|error| tracing::warn!(%error, "cannot forward calls to the primary"))
                .ok()
        });
        let cannot_verify = options.tls.is_some() && tls.is_none();
        Self { tls, cannot_verify, is_replaced, connection: Mutex::new(None) }
    }

    /// Sends a call, and returns the response.
    pub(crate) async fn send(
        &self,
        Connection { address, mut requests }: Connection,
        mut request: Request<Body>,
    ) -> Response<ReplyBody> {
        let scheme = if self.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        match uri_on_server(request.uri(), scheme, &address) {
            Ok(uri) => *request.uri_mut() = uri,
            Err(error) => return no_leader_response(&error),
        }
        request.headers_mut().remove(http::header::HOST);
        match requests.try_send_request(request).await {
            Ok(response) => {
                let (parts, body) = response.into_parts();
                let body = Relayed::new(&parts.headers, body, status::connection_lost());
                Response::from_parts(parts, ReplyBody::Tonic(tonic::body::Body::new(body)))
            }
            Err(failure) => {
                self.forget(&address);
                let sent = failure.message().is_none();
                let error = failure.into_error();
                if !sent {
                    return no_leader_response(&io::Error::other(error));
                }
                tracing::debug!(%error, "the primary did not answer a forwarded call");
                error_response(status::connection_lost())
            }
        }
    }

    /// Returns the open connection to an address, or opens one.
    pub(crate) async fn connect(&self, address: String) -> io::Result<Connection> {
        let open = self.connection.lock().clone();
        if let Some(connection) = open
            && connection.address == address
            && !connection.requests.is_closed()
        {
            return Ok(connection);
        }
        let connecting = timeout(CONNECT_TIMEOUT, self.open(&address)).await;
        let requests = connecting.map_err(|_late| io::ErrorKind::TimedOut)??;
        let connection = Connection { address, requests };
        *self.connection.lock() = Some(connection.clone());
        Ok(connection)
    }

    async fn open(&self, address: &str) -> io::Result<SendRequest<Body>> {
        if self.cannot_verify {
            return Err(io::Error::other(
                "cannot verify the primary's certificate: no ca_file is set",
            ));
        }
        let stream = TcpStream::connect(address).await?;
        crate::connection::configure(&stream)?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let socket = match &self.tls {
            Some(tls) => tls.connect(host.trim_matches(['[', ']']), stream).await?,
            None => Socket::Plain(stream),
        };
        let (requests, connection) = Builder::new(self.executor_for(address.to_owned()))
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .handshake(TokioIo::new(socket))
            .await
            .map_err(io::Error::other)?;
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "the connection to the primary broke");
            }
        });
        Ok(requests)
    }

    /// Ends a connection after a failover. Pings to a lost machine take longer than many leases.
    fn executor_for(&self, address: String) -> AbortingExecutor {
        let is_replaced = Arc::clone(&self.is_replaced);
        let (sender, receiver) = watch::channel(());
        tokio::spawn(async move {
            while !sender.is_closed() && !is_replaced(&address) {
                sleep(FAILOVER_CHECK).await;
            }
            sleep(FAILOVER_CHECK).await;
        });
        AbortingExecutor(receiver)
    }

    fn forget(&self, address: &str) {
        let mut connection = self.connection.lock();
        if connection.as_ref().is_some_and(|open| open.address == address) {
            *connection = None;
        }
    }
}

/// Runs the tasks of an HTTP/2 connection until the sender of its channel is dropped.
#[derive(Clone)]
struct AbortingExecutor(watch::Receiver<()>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for AbortingExecutor {
    fn execute(&self, task: F) {
        let mut aborted = self.0.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = task => {}
                _ = aborted.changed() => {}
            }
        });
    }
}

/// The response to a call that was not executed.
pub(crate) fn no_leader_response(error: &io::Error) -> Response<ReplyBody> {
    tracing::debug!(%error, "cannot forward a call to the primary");
    error_response(status::no_leader())
}

/// The same path on another server.
fn uri_on_server(uri: &Uri, scheme: Scheme, address: &str) -> io::Result<Uri> {
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(scheme);
    parts.authority = Some(Authority::try_from(address).map_err(io::Error::other)?);
    Uri::from_parts(parts).map_err(io::Error::other)
}
