//! One request and its response, shared by the application and the server's thread.
//!
//! It has a buffer for each direction. Chunks that are written before the other side looks become
//! one. The application's calls take effect at the next [`crate::HttpServer::flush`].

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use decube_http2::{Account, OverBudget};
use http::{HeaderMap, Response};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::head::Head;
use crate::holdings::Holdings;
use crate::mailbox::{Event, Mailbox, Request};
use crate::rejection::Rejection;

/// A buffer of this size is full: its writer waits.
const BUFFER_BYTES: usize = 64 << 10;

/// The application's handle of a request.
pub struct Exchange {
    id: u64,
    mailbox: Arc<Mailbox>,
    account: Account,
    /// Taken before the locks of the mailbox and the budget.
    state: Mutex<State>,
}

struct State {
    inbound: Inbound,
    outbound: Outbound,
    /// Whether the application waits for [`Event::Changed`].
    is_awaited: bool,
    /// Whether the client is gone, or has got an error instead of the application's response.
    is_closed: bool,
    /// The task that serves the client.
    waker: Option<Waker>,
    /// Counts the request until the application ends it, which may be long after a reset.
    permit: Option<OwnedSemaphorePermit>,
    holdings: Holdings,
}

#[derive(Default)]
struct Inbound {
    bytes: Vec<u8>,
    /// What arrived for an application that has ended the request.
    discarded_bytes: usize,
    is_complete: bool,
    /// Whether the application has asked for the body.
    is_wanted: bool,
    /// Whether the application has declared that it does not keep the body.
    is_streamed: bool,
}

#[derive(Default)]
struct Outbound {
    head: Option<Box<Response<()>>>,
    bytes: BytesMut,
    /// The size of its allocation, which stays when a part is taken.
    allocated_bytes: usize,
    trailers: Option<Box<HeaderMap>>,
    progress: Progress,
    /// Whether the response needs no more bytes, as for HEAD.
    is_discarded: bool,
    allowed_pause: Duration,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Unstarted,
    Started,
    Complete,
    Aborted,
}

/// The next part of a response's body.
pub(crate) enum Chunk {
    More(Bytes),
    Last(Bytes),
    Aborted,
}

/// The application's side.
impl Exchange {
    /// Identifies it in [`Event::Changed`].
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Takes the received bytes, and tells whether the body is complete. After a 101 they are those
    /// of the new protocol. If there are none, [`Event::Changed`] announces the next.
    pub fn read(&self) -> (Vec<u8>, bool) {
        let mut state = self.state.lock();
        let bytes = mem::take(&mut state.inbound.bytes);
        state.is_awaited |= bytes.is_empty();
        state.count_buffers();
        if !mem::replace(&mut state.inbound.is_wanted, true) || bytes.len() >= BUFFER_BYTES {
            self.wake_at_flush(&mut state);
        }
        (bytes, state.inbound.is_complete)
    }

    /// Moves the connection from the small share of unknown clients to that of users.
    pub fn admit(&self, user: &str) {
        self.account.admit(user.as_bytes());
    }

    /// Whether this or an earlier request of the connection was admitted.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.account.is_admitted()
    }

    /// Whether the connection is being closed to free memory.
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.account.is_evicted()
    }

    /// Declares that the application does not keep the body, so that it may have any size, and the
    /// timeout applies to each wait for more of it.
    pub fn stream_body(&self) {
        let mut state = self.state.lock();
        state.holdings.forget_body();
        state.inbound.is_streamed = true;
    }

    /// Sets how much the application holds for the request beside its head and body.
    pub fn hold(&self, bytes: usize) {
        self.state.lock().holdings.set_reported(bytes);
    }

    /// Starts the response.
    pub fn start(&self, head: Response<()>) {
        let mut state = self.state.lock();
        if state.outbound.progress == Progress::Unstarted {
            state.outbound.head = Some(Box::new(head));
            state.outbound.progress = Progress::Started;
            self.wake_at_flush(&mut state);
        }
    }

    /// Appends to the body of the response. Returns whether the buffer is full.
    pub fn write(&self, bytes: &[u8], is_last: bool) -> bool {
        let mut state = self.state.lock();
        if is_last {
            state.end();
        }
        if state.outbound.progress != Progress::Started {
            return false;
        }
        if !state.outbound.is_discarded {
            state.outbound.bytes.extend_from_slice(bytes);
            state.count_buffers();
        }
        if is_last {
            state.outbound.progress = Progress::Complete;
        }
        self.wake_at_flush(&mut state);
        state.outbound.bytes.len() >= BUFFER_BYTES
    }

    /// Completes the response with trailers, which only HTTP/2 sends.
    pub fn finish(&self, bytes: &[u8], trailers: HeaderMap) {
        self.state.lock().outbound.trailers = Some(Box::new(trailers));
        self.write(bytes, true);
    }

    /// Whether the response's buffer is full. If so, [`Event::Changed`] announces room.
    pub fn is_full(&self) -> bool {
        let mut state = self.state.lock();
        let is_full = state.outbound.bytes.len() >= BUFFER_BYTES;
        state.is_awaited |= is_full;
        is_full
    }

    /// Lets the client stop reading for this time beyond the server's timeout. Precedes `start`.
    pub fn allow_pause(&self, time: Duration) {
        self.state.lock().outbound.allowed_pause = time;
    }

    /// Ends an incomplete response after the written bytes, so that the client sees the failure.
    pub fn abort(&self) {
        let mut state = self.state.lock();
        state.end();
        if state.outbound.is_open() {
            state.outbound.progress = Progress::Aborted;
            self.wake_at_flush(&mut state);
        }
    }

    fn wake_at_flush(&self, state: &mut State) {
        if let Some(waker) = state.waker.take() {
            self.mailbox.wake_at_flush(waker);
        }
    }
}

/// The server's side.
impl Exchange {
    pub(crate) fn new(
        id: u64,
        mailbox: Arc<Mailbox>,
        account: &Account,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let (inbound, outbound, is_awaited, is_closed, waker) = Default::default();
        let holdings = Holdings::new(account);
        let state = State { inbound, outbound, is_awaited, is_closed, waker, permit, holdings };
        Self { id, mailbox, account: account.clone(), state: Mutex::new(state) }
    }

    /// Counts the request in the budget.
    pub(crate) fn begin(&self, head: &Head) -> Result<(), OverBudget> {
        self.state.lock().holdings.add_head(head)
    }

    /// Passes the request to the application.
    pub(crate) fn dispatch(self: &Arc<Self>, head: Head) {
        if self.mailbox.is_full() {
            return self.fail(&Rejection::unavailable("too many requests: try again"));
        }
        let inbound = &mut self.state.lock().inbound;
        let body = inbound.is_complete.then(|| mem::take(&mut inbound.bytes).into());
        let request = Request { head, body, exchange: Arc::clone(self) };
        self.mailbox.post(Event::Request(Box::new(request)));
    }

    /// Whether the application has asked for the body. The task is woken when it does.
    pub(crate) fn is_body_wanted(&self, context: &Context<'_>) -> bool {
        let mut state = self.state.lock();
        state.register(context);
        state.inbound.is_wanted
    }

    /// Whether it takes more received bytes. The task is woken when it does again.
    pub(crate) fn has_room(&self, context: &Context<'_>) -> bool {
        let mut state = self.state.lock();
        state.register(context);
        state.inbound.bytes.len() < BUFFER_BYTES && state.inbound.discarded_bytes < BUFFER_BYTES
    }

    /// Whether the application may write more. The task is woken when it ends the response.
    pub(crate) fn is_response_open(&self, context: &Context<'_>) -> bool {
        let mut state = self.state.lock();
        state.register(context);
        state.outbound.is_open()
    }

    pub(crate) fn is_body_streamed(&self) -> bool {
        self.state.lock().inbound.is_streamed
    }

    pub(crate) fn allowed_pause(&self) -> Duration {
        self.state.lock().outbound.allowed_pause
    }

    pub(crate) fn receive(&self, bytes: &[u8]) -> Result<(), OverBudget> {
        let mut state = self.state.lock();
        state.holdings.add_body(bytes.len())?;
        state.inbound.bytes.extend_from_slice(bytes);
        state.count_buffers();
        self.notify_if_awaited(&mut state);
        Ok(())
    }

    pub(crate) fn complete_request(&self) {
        let mut state = self.state.lock();
        state.inbound.is_complete = true;
        self.notify_if_awaited(&mut state);
    }

    /// Takes the head of the response. `None` if the application has aborted without one.
    pub(crate) fn poll_head(&self, context: &Context<'_>) -> Poll<Option<Response<()>>> {
        let mut state = self.state.lock();
        if state.outbound.progress == Progress::Unstarted {
            state.register(context);
            return Poll::Pending;
        }
        Poll::Ready(state.outbound.head.take().map(|head| *head))
    }

    /// Takes written bytes. A large write leaves in parts, so that the application waits for it.
    pub(crate) fn poll_chunk(&self, context: &Context<'_>) -> Poll<Chunk> {
        let mut state = self.state.lock();
        let was_full = state.outbound.bytes.len() >= BUFFER_BYTES;
        let bytes = state.outbound.take_chunk();
        let is_all = state.outbound.bytes.is_empty();
        state.count_buffers();
        if was_full && state.outbound.bytes.len() < BUFFER_BYTES {
            self.notify_if_awaited(&mut state);
        }
        match state.outbound.progress {
            Progress::Complete if is_all => Poll::Ready(Chunk::Last(bytes)),
            _ if !bytes.is_empty() => Poll::Ready(Chunk::More(bytes)),
            Progress::Aborted => Poll::Ready(Chunk::Aborted),
            _ => {
                state.holdings.note_stream();
                state.register(context);
                Poll::Pending
            }
        }
    }

    /// Takes the trailers, after [`Chunk::Last`].
    pub(crate) fn take_trailers(&self) -> Option<Box<HeaderMap>> {
        self.state.lock().outbound.trailers.take()
    }

    /// Drops the rest of the response's body, without telling the application.
    pub(crate) fn discard_body(&self) {
        let mut state = self.state.lock();
        state.outbound.is_discarded = true;
        (state.outbound.bytes, state.outbound.allocated_bytes) = (BytesMut::new(), 0);
        state.count_buffers();
        self.notify_if_awaited(&mut state);
    }

    /// Responds with an error, or aborts the response if it has started.
    pub(crate) fn fail(&self, rejection: &Rejection) {
        let mut state = self.state.lock();
        self.mark_closed(&mut state);
        match state.outbound.progress {
            Progress::Unstarted => state.outbound = Outbound::of(rejection),
            Progress::Started => state.outbound.progress = Progress::Aborted,
            Progress::Complete | Progress::Aborted => {}
        }
    }

    /// Responds with an error instead of a head that was taken but cannot be sent.
    pub(crate) fn replace_response(&self, rejection: &Rejection) {
        let mut state = self.state.lock();
        self.mark_closed(&mut state);
        state.outbound = Outbound::of(rejection);
    }

    /// Ends it for the server. Received bytes stay readable.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        self.mark_closed(&mut state);
        state.outbound = Outbound { progress: Progress::Aborted, ..Outbound::default() };
        state.waker = None;
        state.count_buffers();
    }

    fn mark_closed(&self, state: &mut State) {
        if !mem::replace(&mut state.is_closed, true) && state.outbound.is_open() {
            self.mailbox.post(Event::Changed { id: self.id, is_closed: true });
        }
    }

    fn notify_if_awaited(&self, state: &mut State) {
        if mem::take(&mut state.is_awaited) {
            self.mailbox.post(Event::Changed { id: self.id, is_closed: false });
        }
    }
}

impl State {
    fn count_buffers(&mut self) {
        // The application's handle may live on as garbage, which must count for nothing.
        if self.holdings.has_ended() {
            self.inbound.discarded_bytes += mem::take(&mut self.inbound.bytes).len();
        }
        let Outbound { bytes, allocated_bytes, .. } = &mut self.outbound;
        *allocated_bytes = bytes.capacity().max(*allocated_bytes);
        self.holdings.set_buffers(self.inbound.bytes.capacity(), *allocated_bytes);
    }

    /// The application is done with the request.
    fn end(&mut self) {
        self.permit = None;
        self.holdings.end();
        self.count_buffers();
    }

    fn register(&mut self, context: &Context<'_>) {
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            self.waker = Some(context.waker().clone());
        }
    }
}

impl Outbound {
    fn of(rejection: &Rejection) -> Self {
        let (head, body) = rejection.response().into_parts();
        let head = Some(Box::new(Response::from_parts(head, ())));
        let bytes = body.as_slice().into();
        Self { head, bytes, progress: Progress::Complete, ..Self::default() }
    }

    /// A part of a larger buffer is copied: it would keep all of it alive without being counted.
    fn take_chunk(&mut self) -> Bytes {
        if self.bytes.len() <= BUFFER_BYTES && self.allocated_bytes <= 2 * BUFFER_BYTES {
            self.allocated_bytes = 0;
            return mem::take(&mut self.bytes).freeze();
        }
        let chunk = Bytes::copy_from_slice(self.bytes.get(..BUFFER_BYTES).unwrap_or(&self.bytes));
        self.bytes.advance(chunk.len());
        if self.bytes.is_empty() {
            (self.bytes, self.allocated_bytes) = (BytesMut::new(), 0);
        }
        chunk
    }

    fn is_open(&self) -> bool {
        matches!(self.progress, Progress::Unstarted | Progress::Started)
    }
}
