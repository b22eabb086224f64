//! One connection: HTTP/1.1 or HTTP/2, distinguished by its first bytes, with or without TLS.
//!
//! Limits from h2 against hostile clients: streams reset before their response, headers, buffered
//! frames, and unread responses to pings. gRPC's `too_many_pings` is implemented in `pings.rs`.

mod calls;
mod coalesce;
mod pings;

use std::convert::Infallible;
use std::error::Error;
use std::future::{Future, poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use decube_http2_frames::HeaderRoom;
use decube_tls::Socket;
use http::{Request, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::access::LOCAL_ACCESS;
use crate::grpc::RequestBody;
use crate::options::ServeOptions;
use crate::router::{Handler, ResponseFuture, Shared};

use self::calls::{OpenCalls, ResponseBody};
use self::coalesce::Coalesced;
use self::pings::PingWatch;

/// Flow-control windows of a call and of a connection.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;

/// Unsent data of one call.
const SEND_BUFFER_BYTES: usize = 256 << 10;

/// Size limit for the headers of an HTTP/1.1 request.
const HTTP1_HEADER_BYTES_MAX: usize = 16 << 10;

/// Connections of one worker that may be inside headers of several frames.
const UNFINISHED_HEADERS_MAX: usize = 64;

/// After a GOAWAY, time to read and discard the client's data. Closing earlier would reset the
/// connection, and the client would not receive the reason.
const GOAWAY_TIME: Duration = Duration::from_secs(1);

/// Serves the connections of one worker.
pub(crate) struct Connections<Router> {
    builder: Builder<TokioExecutor>,
    router: Arc<Router>,
    options: Arc<ServeOptions>,
    shared: Shared,
    header_room: Arc<HeaderRoom>,
}

impl<Router: Handler> Connections<Router> {
    pub(crate) fn new(router: Router, options: Arc<ServeOptions>, shared: Shared) -> Self {
        let header_room = HeaderRoom::new(UNFINISHED_HEADERS_MAX, options.receive_timeout);
        Self {
            builder: builder(&options),
            router: Arc::new(router),
            options,
            shared,
            header_room: Arc::new(header_room),
        }
    }

    /// Serves one connection until it ends or, while draining, until its calls are complete.
    pub(crate) async fn serve(self: Arc<Self>, stream: TcpStream) {
        // The last frame of a response is short and must not wait for an acknowledgement.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        let Ok(address) = stream.local_addr() else { return };
        let accepted = tokio::select! {
            accepted = self.accept(stream) => accepted,
            () = self.shared.draining.cancelled() => return,
        };
        let ended = match accepted {
            Ok(socket) => self.serve_http(socket, address).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "connection ended");
        }
    }

    /// Waits for the first byte, and does the TLS handshake if TLS is served.
    async fn accept(&self, stream: TcpStream) -> io::Result<Socket> {
        timeout(self.options.first_byte_timeout, stream.readable()).await??;
        let Some(tls) = &self.shared.tls else { return Ok(Socket::Plain(stream)) };
        let client = stream.peer_addr();
        // Boxed, because the handshake state is large and the connection outlives it.
        Box::pin(tls.accept(stream)).await.inspect_err(|error| {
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
        socket: Socket,
        address: SocketAddr,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let calls = OpenCalls::default();
        let pings = PingWatch::new(calls.clone(), self.options.client_ping_interval_min);
        let name = socket.client_name().map(Arc::new);
        let stream = Coalesced::new(socket, pings, Arc::clone(&self.header_room));
        let router = Arc::clone(&self.router);
        let socket = stream.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            if request.version() < Version::HTTP_2 {
                socket.begin_request();
            }
            let reply: ResponseFuture = match &router.options().owner {
                Some(owner) if request.uri().path() == LOCAL_ACCESS => {
                    Box::pin(ready(Ok(owner.prove(request.uri(), address))))
                }
                _ => router.handle(request.map(RequestBody::Received), name.as_ref()),
            };
            let call = calls.clone();
            async move {
                let response = reply.await?;
                Ok::<_, Infallible>(response.map(|body| ResponseBody { body, _call: call }))
            }
        });
        let connection = self.builder.serve_connection(TokioIo::new(stream.clone()), service);
        let mut connection = pin!(connection);
        let mut draining = pin!(self.shared.draining.cancelled());
        let mut is_draining = false;
        let mut protocol_timeout = pin!(Some(sleep(self.options.first_byte_timeout)));
        let served = poll_fn(|context| {
            if let Some(waiting) = protocol_timeout.as_mut().as_pin_mut() {
                if stream.is_protocol_known() {
                    protocol_timeout.set(None);
                } else if waiting.poll(context).is_ready() {
                    let silent = io::Error::new(io::ErrorKind::TimedOut, "the client is silent");
                    return Poll::Ready(Err(silent.into()));
                }
            }
            if !is_draining && draining.as_mut().poll(context).is_ready() {
                is_draining = true;
                connection.as_mut().graceful_shutdown();
            }
            let served = connection.as_mut().poll(context);
            // Everything that this poll produced is written at once.
            match (stream.poll_drain(context), served) {
                (Poll::Ready(Err(error)), _) => Poll::Ready(Err(error.into())),
                (_, served) => served,
            }
        });
        match served.await {
            Ok(()) => Ok(drain(&stream, self.options.ping_timeout).await?),
            Err(error) => {
                if stream.queue_goaway() {
                    // The connection ends whether or not the client received the reason.
                    let _ = timeout(GOAWAY_TIME, close_after_goaway(stream.clone())).await;
                }
                Err(error)
            }
        }
    }
}

fn builder(options: &ServeOptions) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(options.first_byte_timeout)
        .max_buf_size(HTTP1_HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(options.streams_per_connection_max)
        .max_header_list_size(options.header_bytes_max)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(options.ping_interval)
        .keep_alive_timeout(options.ping_timeout);
    builder
}

/// Sends the GOAWAY, and discards the client's data until the client disconnects.
async fn close_after_goaway(mut stream: Coalesced) -> io::Result<()> {
    stream.shutdown().await?;
    poll_fn(|context| stream.poll_discard(context)).await;
    Ok(())
}

/// Sends the remaining data of an ended connection, while the client reads.
async fn drain(stream: &Coalesced, bound: Duration) -> io::Result<()> {
    let drained = timeout(bound, poll_fn(|context| stream.poll_drain(context)));
    drained.await.unwrap_or_else(|_too_slow| Err(io::ErrorKind::TimedOut.into()))
}
