//! The server's part of an exchange, for all versions of HTTP: it receives the request's body within
//! its deadline, dispatches the request, and closes the exchange when it is dropped.
//!
//! A request waits a moment for its body, so that the application usually gets both at once.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use decube_http2::Timer;
use http::{Request, Response};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::connection::Client;
use crate::exchange::{Chunk, Exchange};
use crate::head::Head;
use crate::rejection::Rejection;

/// How long a request waits for its body before it is dispatched without.
const GATHER_TIME: Duration = Duration::from_millis(10);

/// The body of a request.
pub(crate) trait RequestBody {
    fn is_empty(&self) -> bool;

    /// The next bytes; `None` at the end.
    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Rejection>>;
}

pub(crate) struct Transfer<B> {
    exchange: Arc<Exchange>,
    upload: Option<Box<Upload<B>>>,
    is_request_complete: bool,
}

/// A body that is still arriving.
struct Upload<B> {
    body: B,
    /// The request, and when it is dispatched at the latest.
    undispatched: Option<(Head, Instant)>,
    awaits_continue: bool,
    /// Whether `timeout` applies to each wait for bytes, and not to the whole request.
    is_streamed: bool,
    timeout: Duration,
    waiting_since: Option<Instant>,
    timer: Timer,
}

impl<B: RequestBody> Transfer<B> {
    /// `began` is when the first byte of the request arrived.
    pub(crate) fn new(
        request: Request<B>,
        client: &Client,
        began: Instant,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let limits = &client.server.limits;
        let exchange = client.server.new_exchange(&client.account, permit);
        let (parts, body) = request.into_parts();
        let mut transfer = Self { exchange, upload: None, is_request_complete: false };
        let head = Head::new(parts, Arc::clone(&client.peer), limits.header_bytes_max);
        let counted = |head| transfer.exchange.begin(&head).map(|()| head);
        match head.and_then(|head| counted(head).map_err(Rejection::over_budget)) {
            Err(rejection) => transfer.exchange.fail(&rejection),
            Ok(head) if body.is_empty() => {
                transfer.is_request_complete = true;
                transfer.exchange.complete_request();
                transfer.exchange.dispatch(head);
            }
            Ok(head) => {
                let path = head.target.path().as_bytes();
                transfer.upload = Some(Box::new(Upload {
                    body,
                    awaits_continue: head.expects_continue(),
                    is_streamed: limits.streamed_suffixes.iter().any(|end| path.ends_with(end)),
                    undispatched: Some((head, began + GATHER_TIME)),
                    timeout: limits.request_timeout(),
                    waiting_since: Some(began),
                    timer: Timer::default(),
                }));
            }
        }
        transfer
    }

    pub(crate) fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Option<Response<()>>> {
        self.receive(context);
        self.exchange.poll_head(context)
    }

    pub(crate) fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Chunk> {
        self.receive(context);
        self.exchange.poll_chunk(context)
    }

    fn receive(&mut self, context: &mut Context<'_>) {
        let Some(upload) = &mut self.upload else { return };
        let Poll::Ready(received) = upload.poll(&self.exchange, context) else { return };
        if received.is_ok() {
            self.is_request_complete = true;
            self.exchange.complete_request();
        }
        self.end_upload();
        if let Err(rejection) = received {
            self.exchange.fail(&rejection);
        }
    }
}

impl<B> Transfer<B> {
    pub(crate) fn exchange(&self) -> &Exchange {
        &self.exchange
    }

    /// Whether the request is valid, and the client has sent all of it.
    pub(crate) fn is_request_complete(&self) -> bool {
        self.is_request_complete
    }

    /// Also a request that breaks off reaches the application, for its metrics and audit log.
    fn end_upload(&mut self) {
        if let Some((head, _)) = self.upload.take().and_then(|upload| upload.undispatched) {
            self.exchange.dispatch(head);
        }
    }
}

impl<B> Drop for Transfer<B> {
    fn drop(&mut self) {
        self.end_upload();
        self.exchange.close();
    }
}

impl<B: RequestBody> Upload<B> {
    fn poll(
        &mut self,
        exchange: &Arc<Exchange>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Rejection>> {
        self.awaits_continue = self.awaits_continue && !exchange.is_body_wanted(context);
        self.is_streamed = self.is_streamed || exchange.is_body_streamed();
        let waits_for_client = loop {
            if self.awaits_continue || !exchange.has_room(context) {
                break false;
            }
            match self.body.poll_bytes(context)? {
                Poll::Ready(Some(bytes)) => {
                    exchange.receive(&bytes).map_err(Rejection::over_budget)?;
                }
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending => break true,
            }
            if self.is_streamed {
                self.waiting_since = None;
            }
        };
        if let Some((_, due)) = self.undispatched
            && waits_for_client
            && !self.timer.has_passed(due, context)
        {
            return Poll::Pending;
        }
        if let Some((head, _)) = self.undispatched.take() {
            exchange.dispatch(head);
        }
        if self.is_streamed && !waits_for_client {
            self.waiting_since = None;
            return Poll::Pending;
        }
        let deadline = *self.waiting_since.get_or_insert_with(Instant::now) + self.timeout;
        if self.timer.has_passed(deadline, context) {
            return Poll::Ready(Err(Rejection::timeout(self.timeout)));
        }
        Poll::Pending
    }
}
