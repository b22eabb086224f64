//! One HTTP/2 connection, and the task that drives it.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, Reason, SendStream};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Uri};
use tokio::task::JoinSet;

use crate::keep_alive::{Activity, KeepAlive};
use crate::socket::{Socket, Stream};
use crate::status::Status;

/// What the server may send on a stream that nobody reads.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// The largest window of HTTP/2, so that unread streams do not block the others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// A connection to a gRPC server. Clones share it.
#[derive(Clone)]
pub struct Channel(Arc<Shared>);

struct Shared {
    requests: SendRequest<Bytes>,
    scheme: Scheme,
    authority: Authority,
    state: Arc<State>,
    /// Dropping it ends the task, which closes the socket.
    _driver: JoinSet<()>,
}

#[derive(Default)]
struct State {
    /// The connection has ended, or the server accepts no new calls on it.
    rejects_calls: AtomicBool,
    /// Why it has ended.
    failure: OnceLock<String>,
    activity: Activity,
}

impl Channel {
    /// Whether the connection accepts new calls. Once false, it stays so; open calls may continue.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.0.state.rejects_calls.load(Relaxed)
    }

    pub(crate) async fn handshake(
        stream: impl Stream,
        scheme: Scheme,
        authority: Authority,
        keep_alive: Option<KeepAlive>,
    ) -> io::Result<Self> {
        let socket = Socket::new(stream);
        let (requests, protocol) = Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .enable_push(false)
            // Late responses to cancelled calls count as errors, for the connection's whole life.
            .max_local_error_reset_streams(None)
            .handshake(socket.clone())
            .await
            .map_err(io::Error::other)?;
        let mut connection = Connection { protocol, socket };
        let pings = wait_for_server(&mut connection).await?;
        let state = Arc::new(State::default());
        let mut driver = JoinSet::new();
        driver.spawn(drive(connection, requests.clone(), (keep_alive, pings), Arc::clone(&state)));
        Ok(Self(Arc::new(Shared { requests, scheme, authority, state, _driver: driver })))
    }

    /// Opens a stream. After an error, nothing was sent.
    pub(crate) fn open_stream(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        let uri = Uri::builder().scheme(self.0.scheme.clone()).authority(self.0.authority.clone());
        let uri = uri.path_and_query(path).build();
        let mut request = http::Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri.map_err(|error| Status::internal(error.to_string()))?;
        *request.headers_mut() = headers;
        let opened = self.0.requests.clone().send_request(request, false);
        opened.map_err(|error| {
            // Also when the stream ids are used up, which the driver may not notice.
            self.0.state.rejects_calls.store(true, Relaxed);
            Status::not_sent(self.describe(&error))
        })
    }

    /// The status of a call whose stream failed before the server responded.
    ///
    /// The server has not processed a stream that it refused, or that comes after the last one in
    /// its GOAWAY (RFC 9113, section 8.7). h2 reports a GOAWAY only to such streams.
    pub(crate) fn status_without_response(&self, error: &h2::Error) -> Status {
        let is_refused = error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM);
        if error.is_remote() && is_refused {
            return Status::not_sent(error.to_string());
        }
        Status::connection_lost(self.describe(error))
    }

    pub(crate) fn describe(&self, error: &h2::Error) -> String {
        self.0.state.failure.get().cloned().unwrap_or_else(|| error.to_string())
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.0.state.activity
    }
}

/// h2's side of a connection. It completes when the connection ends.
struct Connection {
    protocol: h2::client::Connection<Socket>,
    socket: Socket,
}

impl Future for Connection {
    type Output = Result<(), h2::Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = Pin::new(&mut self.protocol).poll(context);
        // After an error the next read fails too, and may have the better reason: a TLS alert.
        let _ = self.socket.poll_send(context);
        ended
    }
}

/// Waits for the acknowledgement of a ping. The kernel also accepts connections for a frozen
/// server, and with TLS 1.3 a server rejects a client's certificate after the handshake.
async fn wait_for_server(connection: &mut Connection) -> io::Result<PingPong> {
    let mut pings = connection.protocol.ping_pong().ok_or(io::ErrorKind::Unsupported)?;
    let ended = tokio::select! {
        biased;
        Ok(_) = pings.ping(Ping::opaque()) => return Ok(pings),
        ended = connection => ended,
    };
    Err(match ended {
        Ok(()) => io::Error::other("the server closed the connection"),
        Err(error) if error.is_io() => error.into_io().unwrap_or(io::ErrorKind::Other.into()),
        Err(error) => io::Error::other(format!("the HTTP/2 handshake failed: {error}")),
    })
}

/// Reads and writes the socket until the connection ends. Dropping it then fails all open calls.
async fn drive(
    mut connection: Connection,
    mut requests: SendRequest<Bytes>,
    (keep_alive, pings): (Option<KeepAlive>, PingPong),
    state: Arc<State>,
) {
    let serving = poll_fn(|context| {
        let ended = Pin::new(&mut connection).poll(context);
        // Only this reveals a GOAWAY while streams are open.
        if matches!(requests.poll_ready(context), Poll::Ready(Err(_))) {
            state.rejects_calls.store(true, Relaxed);
        }
        ended
    });
    let silence = async {
        match keep_alive {
            Some(keep_alive) => keep_alive.wait_until_silent(pings, &state.activity).await,
            None => pending().await,
        }
    };
    let failure = tokio::select! {
        biased;
        ended = serving => match ended {
            Ok(()) => "the server closed the connection".to_owned(),
            Err(error) => error.to_string(),
        },
        () = silence => {
            "the server did not acknowledge a keepalive ping".to_owned()
        }
    };
    state.rejects_calls.store(true, Relaxed);
    state.failure.get_or_init(|| failure);
}
