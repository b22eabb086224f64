//! A worker's connection to the etcd port of another server.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use decube_tls::{ClientTls, Socket};
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body_util::{Either, Full};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::grpc::{Relayed, ReplyBody, RequestBody, error_response};
use crate::options::ServeOptions;
use crate::status;

/// Time limit for connecting, including handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval and time limit of pings during calls, to detect that the machine is gone. More frequent
/// pings, or pings without a call, would make the server disconnect.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Flow-control windows of a call and of the connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// The body of a forwarded call: streamed, or already read.
pub(crate) type Body = Either<RequestBody, Full<Bytes>>;

/// A connection for forwarded calls. It connects on demand, to one server at a time.
pub(crate) struct Link {
    /// If this port uses TLS, the other one does too.
    tls: Option<ClientTls>,
    /// The other port uses TLS, but no CA is configured to verify its certificate.
    cannot_verify: bool,
    connection: Mutex<Option<Connection>>,
}

#[derive(Clone)]
pub(crate) struct Connection {
    address: String,
    requests: SendRequest<Body>,
}

impl Link {
    pub(crate) fn new(options: &ServeOptions) -> Self {
        let trusted = options.tls.clone().filter(|files| files.ca_file.is_some());
        let tls = trusted.and_then(|files| {
            let opened = ClientTls::open(files);
            opened
                .inspect_err(|error| tracing::warn!(%error, "cannot forward calls to the primary"))
                .ok()
        });
        let cannot_verify = options.tls.is_some() && tls.is_none();
        Self { tls, cannot_verify, connection: Mutex::new(None) }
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
        stream.set_nodelay(true)?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let socket = match &self.tls {
            Some(tls) => tls.connect(host.trim_matches(['[', ']']), stream).await?,
            None => Socket::Plain(stream),
        };
        let (requests, connection) = Builder::new(TokioExecutor::new())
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

    fn forget(&self, address: &str) {
        let mut connection = self.connection.lock();
        if connection.as_ref().is_some_and(|open| open.address == address) {
            *connection = None;
        }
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
