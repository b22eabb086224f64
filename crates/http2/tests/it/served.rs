//! A server on an in-memory socket, which responds as the path says.

use std::io;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use decube_http2::{
    Account, Budget, BudgetLimits, Head, Incoming, Limits, Part, Responder, Server,
};
use http::{HeaderMap, Request, StatusCode};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) const WINDOW_BYTES: usize = 65_535;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn limits() -> Limits {
    Limits {
        streams_max: 8,
        stream_window_bytes: 65_535,
        connection_window_bytes: 2 * 65_535,
        header_bytes_max: 64 << 10,
        header_timeout: TIMEOUT,
        preface_timeout: TIMEOUT,
        first_request_timeout: None,
        idle_timeout: None,
        stall_timeout: None,
        keep_alive: None,
        client_ping_interval_min: None,
    }
}

pub(crate) struct Served {
    pub(crate) task: JoinHandle<io::Result<()>>,
    /// Sending or dropping it begins the shutdown.
    pub(crate) shutdown: Option<oneshot::Sender<()>>,
    /// Each responder holds a clone.
    responders: Arc<()>,
}

impl Served {
    /// `socket_bytes` is the capacity of the socket in each direction.
    pub(crate) fn start(server: Arc<Server>, socket_bytes: usize) -> (Self, DuplexStream) {
        let account = Budget::new(BudgetLimits::default()).open(Ipv4Addr::LOCALHOST.into());
        Self::start_for(account, server, socket_bytes)
    }

    pub(crate) fn start_for(
        account: Account,
        server: Arc<Server>,
        socket_bytes: usize,
    ) -> (Self, DuplexStream) {
        let (mut socket, client) = duplex(socket_bytes);
        let (shutdown, is_shut_down) = oneshot::channel();
        let responders = Arc::new(());
        let counted = Arc::downgrade(&responders);
        let accept = move |request: Request<Incoming>| {
            let token = counted.upgrade()?;
            (request.uri() != "/refused").then_some(TestResponder { request, _counted: token })
        };
        let task = tokio::spawn(async move {
            let shutdown = async { drop(is_shut_down.await) };
            let connection = pin!(server.serve(&mut socket, &[], &account, shutdown, accept));
            account.run(connection).await.unwrap_or(Err(io::ErrorKind::OutOfMemory.into()))
        });
        (Self { task, shutdown: Some(shutdown), responders }, client)
    }

    pub(crate) fn responders(&self) -> usize {
        Arc::strong_count(&self.responders) - 1
    }
}

/// `/echo` returns the headers and the body, and its target in a trailer. `/held` never responds,
/// `/early` and `/drain` respond before and after the body, `/slow` blocks its thread, and
/// `/flood` has no end.
struct TestResponder {
    request: Request<Incoming>,
    _counted: Arc<()>,
}

impl Responder for TestResponder {
    fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Option<Head>> {
        let (has_body, headers) = match self.request.uri().path() {
            "/held" => return Poll::Pending,
            "/slow" => {
                #[expect(clippy::disallowed_methods, reason = "stands for work on the CPU")]
                std::thread::sleep(Duration::from_millis(2));
                (false, HeaderMap::new())
            }
            "/early" => (false, HeaderMap::new()),
            "/drain" => {
                while ready!(self.request.body_mut().poll_data(context)).unwrap().is_some() {}
                (false, HeaderMap::new())
            }
            _ => (true, self.request.headers().clone()),
        };
        Poll::Ready(Some(Head { status: StatusCode::OK, headers, has_body }))
    }

    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Part> {
        match self.request.uri().path() {
            "/flood" => return Poll::Ready(Part::Data(Bytes::from_static(&[b'x'; 10_000]))),
            "/short" => return Poll::Ready(Part::LastData("short".into())),
            "/abort" => return Poll::Ready(Part::Abort),
            _ => {}
        }
        Poll::Ready(ready!(self.request.body_mut().poll_data(context)).unwrap().map_or_else(
            || {
                let target = self.request.uri().to_string().try_into().unwrap();
                Part::Trailers(HeaderMap::from_iter([("target".parse().unwrap(), target)]))
            },
            Part::Data,
        ))
    }
}
