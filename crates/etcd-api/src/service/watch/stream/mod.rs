//! The responses of one Watch call, as a state machine that is polled when the client accepts more
//! data.
//!
//! Everything that is ready is sent in one piece of bounded length, which the client receives in
//! one read and a few frames. Order of precedence: queued responses, requests of the client, events
//! of the engine, the progress timer. `created` is queued when the watcher is created, before
//! events are taken from the engine, so it precedes the watcher's first event.

mod watchers;

use std::collections::{HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use decube_engine::{Error, Events, Revision, WatchId, WatchItem, WatchStream};
use tokio_stream::Stream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Code, Status};

pub(crate) use self::watchers::rejection;
use super::charges::WatcherCharges;
use super::fragment;
use super::outgoing::Outgoing;
use super::permitted::PermittedWatchers;
use super::progress::ProgressNotices;
use super::protected::ProtectedWatchers;
use super::throttle::Throttle;
use crate::access::Caller;
use crate::convert;
use crate::grpc::{self, MessageStream};
use crate::inbox::StreamWaker;
use crate::metrics::OpenStream;
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;

/// The watch id that means no watcher, or the whole stream.
const NO_WATCHER: i64 = -1;

/// Bytes of events taken from the engine at once.
const TAKE_BYTES_MAX: usize = 256 << 10;

/// Requests handled before their responses are sent.
const RESPONSES_QUEUED_MAX: usize = 64;

/// The response stream of one Watch call.
pub(super) struct WatchResponses {
    store: Arc<Store>,
    watchers: WatchStream,
    charges: WatcherCharges,
    waker: Arc<StreamWaker>,
    /// `None` once the client sends no more requests; its watchers continue.
    requests: Option<MessageStream>,
    caller: Caller,
    protected: ProtectedWatchers,
    permitted: PermittedWatchers,
    /// A watcher was created while nobody needed a user.
    is_for_anyone: bool,
    queued: VecDeque<Queued>,
    outgoing: Outgoing,
    fragmenting: HashSet<WatchId>,
    progress: ProgressNotices,
    throttle: Throttle,
    draining: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Set when the engine or an invalid request ends the stream; queued responses are still sent.
    closed: Option<Status>,
    /// The status of the call, sent after the last piece.
    failed: Option<Status>,
    ended: bool,
    open: OpenStream,
}

/// A response that is not sent yet.
enum Queued {
    /// Only events, of one watcher.
    Events { id: WatchId, revision: Revision, events: Events },
    /// Any other response.
    Other(Box<pb::WatchResponse>),
}

impl WatchResponses {
    pub(super) fn new(
        store: Arc<Store>,
        (watchers, waker): (WatchStream, Arc<StreamWaker>),
        requests: MessageStream,
        caller: Caller,
        draining: CancellationToken,
        open: OpenStream,
    ) -> Self {
        let progress = ProgressNotices::new(store.options.watch_progress_notify_interval);
        Self {
            store,
            watchers,
            charges: WatcherCharges::of_connection(),
            waker,
            requests: Some(requests),
            caller,
            protected: ProtectedWatchers::default(),
            permitted: PermittedWatchers::default(),
            is_for_anyone: false,
            queued: VecDeque::new(),
            outgoing: Outgoing::default(),
            fragmenting: HashSet::new(),
            progress,
            throttle: Throttle::default(),
            draining: Box::pin(draining.cancelled_owned()),
            closed: None,
            failed: None,
            ended: false,
            open,
        }
    }

    fn poll_requests(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        while self.queued.len() < RESPONSES_QUEUED_MAX {
            let Some(requests) = &mut self.requests else { break };
            let received = match requests.as_mut().poll_next(context) {
                Poll::Ready(Some(Ok(request))) => self.receive(&request),
                Poll::Ready(Some(Err(error))) if error.code() == Code::Cancelled => {
                    return Err(status::watch_canceled());
                }
                Poll::Ready(Some(Err(error))) => Err(error),
                Poll::Ready(None) => {
                    self.requests = None;
                    break;
                }
                Poll::Pending => break,
            };
            if let Err(error) = received {
                self.requests = None;
                self.closed = Some(error);
            }
        }
        Ok(())
    }

    fn receive(&mut self, request: &Bytes) -> Result<(), Status> {
        self.open.call().received(request.len());
        self.handle(grpc::decode_of_stream(request)?);
        Ok(())
    }

    fn handle(&mut self, request: pb::WatchRequest) {
        use pb::watch_request::RequestUnion;
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request),
            Some(RequestUnion::CancelRequest(request)) => {
                self.cancel(WatchId(request.watch_id), String::new());
            }
            Some(RequestUnion::ProgressRequest(_)) => self.watchers.request_progress(None),
            None => tracing::debug!("ignored an empty watch request"),
        }
    }

    /// Takes events from the engine.
    fn take(&mut self, context: &Context<'_>) {
        let mut items = self.watchers.take(TAKE_BYTES_MAX);
        if self.is_for_anyone && self.store.engine.auth_is_enabled() {
            self.closed = Some(status::users_required());
            return;
        }
        if !self.protected.is_empty() && !items.is_empty() {
            self.end_protected(&mut items);
            if items.is_empty() {
                // The engine notifies only after a take that found nothing.
                context.waker().wake_by_ref();
            }
        }
        if !self.permitted.is_empty() {
            self.end_denied(&mut items);
        }
        // Events from history are not delayed: a pause does not reduce the number of their
        // messages.
        if !self.watchers.is_behind() {
            self.throttle.count_sent(items.len());
        }
        for item in items {
            match item {
                WatchItem::Events { id, revision, events } => {
                    self.progress.skip_next(id);
                    self.open.events_sent(events.len());
                    if self.fragmenting.contains(&id) {
                        self.reply_in_fragments(id, revision, events);
                    } else {
                        self.queued.push_back(Queued::Events { id, revision, events });
                    }
                }
                WatchItem::Progress { id, revision } => self.reply(pb::WatchResponse {
                    header: self.store.header(revision),
                    watch_id: id.map_or(NO_WATCHER, |id| id.0),
                    ..Default::default()
                }),
                // As in etcd, there is no revision and no reason here; clients use
                // `compact_revision`.
                WatchItem::Compacted { id, compact_revision } => {
                    self.reply(pb::WatchResponse {
                        header: self.store.header(Revision(0)),
                        watch_id: id.0,
                        canceled: true,
                        compact_revision: compact_revision.0,
                        ..Default::default()
                    });
                }
                WatchItem::Closed => self.closed = Some(status::stopped()),
                WatchItem::Latched { reason } => {
                    self.closed = Some(status::rejection(&Error::Latched { reason }));
                }
            }
        }
    }

    fn reply(&mut self, response: pb::WatchResponse) {
        self.queued.push_back(Queued::Other(Box::new(response)));
    }

    fn reply_in_fragments(&mut self, id: WatchId, revision: Revision, events: Events) {
        let response = pb::WatchResponse {
            header: self.store.header(revision),
            watch_id: id.0,
            events: events.into_iter().map(convert::event).collect(),
            ..Default::default()
        };
        for fragment in fragment::split(response, self.store.options.message_bytes_max()) {
            self.reply(fragment);
        }
    }

    /// Encodes queued responses until the piece is full.
    fn encode(&mut self) -> Result<(), Status> {
        let call = self.open.call();
        while !self.outgoing.is_full() {
            match self.queued.pop_front() {
                Some(Queued::Events { id, revision, events }) => {
                    let of = (id, revision);
                    let header = || self.store.header(revision);
                    self.outgoing.add_events(of, events, header, call)?;
                }
                Some(Queued::Other(response)) => self.outgoing.add(&response, call)?,
                None => break,
            }
        }
        Ok(())
    }

    /// Fills the next piece; ready when it has data or the call ends.
    fn poll_gather(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        loop {
            self.encode()?;
            if self.outgoing.is_full() {
                return Poll::Ready(Ok(()));
            }
            if let Some(status) = self.closed.take() {
                return Poll::Ready(Err(status));
            }
            if self.draining.as_mut().poll(context).is_ready() {
                return Poll::Ready(Err(status::stopped()));
            }
            self.poll_requests(context)?;
            if self.throttle.poll_ready(context).is_ready() {
                self.waker.arm(context);
                self.take(context);
            }
            if !self.queued.is_empty() || self.closed.is_some() {
                continue;
            }
            if !self.outgoing.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let Poll::Ready(due) = self.progress.poll_due(context) else { return Poll::Pending };
            for id in due {
                self.watchers.request_progress(Some(id));
            }
        }
    }
}

impl Stream for WatchResponses {
    type Item = Result<Bytes, Status>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.failed.is_none() {
            self.failed = ready!(self.poll_gather(context)).err();
        }
        if !self.outgoing.is_empty() {
            return Poll::Ready(Some(Ok(self.outgoing.take())));
        }
        let Some(status) = self.failed.take() else { return Poll::Pending };
        self.ended = true;
        self.open.end(status.code());
        Poll::Ready(Some(Err(status)))
    }
}
