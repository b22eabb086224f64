//! The Watch service. Events are taken from the store when the client accepts more data.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{Revision, WatchId, WatchItem};
use decube_front_end::Watchers;
use futures_util::stream::unfold;
use http::Response;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

use super::guard::Guard;
use super::{FrontRouter, rejection};
use crate::access::{Reach, retain_visible};
use crate::convert;
use crate::grpc::{self, MessageStream, Messages, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::service::{Outgoing, ProgressNotices, WatcherCharges, split, watch_rejection};
use crate::status;
use crate::wire::etcdserverpb as pb;

/// The watch id that means no watcher, or the whole stream.
const NO_WATCHER: i64 = -1;

struct Stream {
    router: Arc<FrontRouter>,
    watchers: Watchers,
    charges: WatcherCharges,
    /// `None` once the client sends no more requests; its watchers continue.
    requests: Option<MessageStream>,
    guard: Guard,
    /// Watchers whose ranges reach keys that may become protected.
    reaching: HashMap<WatchId, pb::WatchCreateRequest>,
    fragmenting: HashSet<WatchId>,
    progress: ProgressNotices,
    outgoing: Outgoing,
    open: OpenStream,
    ended: bool,
}

/// Handles a Watch call, until the client or the server ends it.
pub(super) fn watch(
    router: &Arc<FrontRouter>,
    body: RequestBody,
    guard: Guard,
    mut open: OpenStream,
) -> Response<ReplyBody> {
    let watchers = match router.front.watchers() {
        Ok(watchers) => watchers,
        Err(error) => {
            let status = rejection(&error);
            open.end(status.code());
            return grpc::error_response(status);
        }
    };
    let stream = Stream {
        watchers,
        charges: WatcherCharges::of_connection(),
        requests: Some(Messages::new(body, Arc::clone(&router.limits)).stream()),
        guard,
        reaching: HashMap::new(),
        fragmenting: HashSet::new(),
        progress: ProgressNotices::new(router.options.watch_progress_notify_interval),
        outgoing: Outgoing::default(),
        router: Arc::clone(router),
        open,
        ended: false,
    };
    grpc::replies_response(Box::pin(unfold(stream, |mut stream| async move {
        if stream.ended {
            return None;
        }
        let piece = stream.next().await;
        if let Err(status) = &piece {
            stream.ended = true;
            stream.open.end(status.code());
        }
        Some((piece, stream))
    })))
}

/// The event that wakes a stream.
enum Next {
    Request(Option<Result<Bytes, Status>>),
    Items,
    Due(Vec<WatchId>),
    Stopped,
}

impl Stream {
    async fn next(&mut self) -> Result<Bytes, Status> {
        while self.outgoing.is_empty() {
            let requests = &mut self.requests;
            let request = async {
                match requests {
                    Some(requests) => requests.next().await,
                    None => std::future::pending().await,
                }
            };
            let progress = &mut self.progress;
            let next = tokio::select! {
                biased;
                request = request => Next::Request(request),
                () = self.watchers.wait() => Next::Items,
                due = poll_fn(|context| progress.poll_due(context)) => Next::Due(due),
                () = self.router.draining.cancelled() => Next::Stopped,
            };
            match next {
                Next::Request(Some(Ok(request))) => self.receive(&request).await?,
                Next::Request(Some(Err(error))) if error.code() == Code::Cancelled => {
                    return Err(status::watch_canceled());
                }
                Next::Request(Some(Err(error))) => return Err(error),
                Next::Request(None) => self.requests = None,
                Next::Items => {
                    // Requests must not interrupt it: they can arrive more often than it ends.
                    let taking = self.router.draining.run_until_cancelled(self.watchers.take());
                    let mut items = taking.await.ok_or_else(status::stopped)?;
                    let rejected = self.find_rejected(&mut items).await?;
                    for item in items {
                        match item {
                            WatchItem::Events { id, events, .. }
                                if events.is_empty() || rejected.contains_key(&id) => {}
                            item => self.send(item)?,
                        }
                    }
                    rejected.into_iter().try_for_each(|(id, why)| self.end(id, why))?;
                }
                Next::Due(due) => {
                    for id in due {
                        self.watchers.request_progress(Some(id));
                    }
                }
                Next::Stopped => return Err(status::stopped()),
            }
        }
        Ok(self.outgoing.take())
    }

    /// Finds watchers with events that the client may not see any more, and removes the events that
    /// wider watchers leave out.
    async fn find_rejected(
        &mut self,
        items: &mut [WatchItem],
    ) -> Result<BTreeMap<WatchId, String>, Status> {
        let mut rejected = BTreeMap::new();
        for item in items {
            let WatchItem::Events { id, events, .. } = item else { continue };
            let Some(request) = self.reaching.get(id) else { continue };
            match self.guard.check(&self.router.front, request).await {
                Ok(permit) => retain_visible(events, permit.hidden),
                Err(denied) if denied.code() == Code::PermissionDenied => {
                    rejected.insert(*id, reason(&denied));
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(rejected)
    }

    /// Ends a watcher, with the reason.
    fn end(&mut self, id: WatchId, cancel_reason: String) -> Result<(), Status> {
        self.forget(id);
        let (watch_id, canceled) = (id.0, true);
        self.reply(&pb::WatchResponse { watch_id, canceled, cancel_reason, ..self.empty() })
    }

    /// Returns whether the watcher existed.
    fn forget(&mut self, id: WatchId) -> bool {
        self.reaching.remove(&id);
        self.fragmenting.remove(&id);
        self.progress.remove(id);
        let has_existed = self.watchers.cancel(id);
        if has_existed {
            self.charges.remove(id);
        }
        has_existed
    }

    async fn receive(&mut self, request: &Bytes) -> Result<(), Status> {
        use pb::watch_request::RequestUnion;
        self.open.call().received(request.len());
        let request: pb::WatchRequest = grpc::decode_of_stream(request)?;
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                let id = WatchId(request.watch_id);
                if self.forget(id) { self.end(id, String::new()) } else { Ok(()) }
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.watchers.request_progress(None);
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<(), Status> {
        let (fragment, progress_notify) = (request.fragment, request.progress_notify);
        let reaching = request.reaches_root().then(|| request.clone());
        let allowed = self.guard.check(&self.router.front, &request).await;
        let created = match allowed.and_then(|_permit| self.charges.reserve(&request)) {
            Ok(bytes) => {
                let created = self.watchers.create(convert::watch(request));
                match &created {
                    Ok((id, _)) => self.charges.assign(*id, bytes),
                    Err(_) => self.charges.release(bytes),
                }
                created.map_err(|rejected| watch_rejection(rejected).to_owned())
            }
            Err(rejected) => Err(reason(&rejected)),
        };
        match created {
            Ok((id, revision)) => {
                self.reaching.extend(reaching.map(|request| (id, request)));
                if fragment {
                    self.fragmenting.insert(id);
                }
                if progress_notify {
                    self.progress.add(id);
                }
                let header = self.router.header(revision);
                self.reply(&pb::WatchResponse {
                    header,
                    watch_id: id.0,
                    created: true,
                    ..Default::default()
                })
            }
            Err(cancel_reason) => self.reply(&pb::WatchResponse {
                watch_id: NO_WATCHER,
                created: true,
                canceled: true,
                cancel_reason,
                ..self.empty()
            }),
        }
    }

    fn send(&mut self, item: WatchItem) -> Result<(), Status> {
        match item {
            WatchItem::Events { id, revision, events } => {
                self.progress.skip_next(id);
                self.open.events_sent(events.len());
                let router = &self.router;
                if !self.fragmenting.contains(&id) {
                    let (of, call) = ((id, revision), self.open.call());
                    return self.outgoing.add_events(of, events, || router.header(revision), call);
                }
                let response = pb::WatchResponse {
                    header: router.header(revision),
                    watch_id: id.0,
                    events: events.into_iter().map(convert::event).collect(),
                    ..Default::default()
                };
                let pieces = split(response, router.options.message_bytes_max());
                pieces.iter().try_for_each(|piece| self.reply(piece))
            }
            WatchItem::Progress { id, revision } => {
                let header = self.router.header(revision);
                let watch_id = id.map_or(NO_WATCHER, |id| id.0);
                self.reply(&pb::WatchResponse { header, watch_id, ..Default::default() })
            }
            // As in etcd, there is no revision and no reason here.
            WatchItem::Compacted { id, compact_revision } => {
                let header = self.router.header(Revision(0));
                self.reply(&pb::WatchResponse {
                    header,
                    watch_id: id.0,
                    canceled: true,
                    compact_revision: compact_revision.0,
                    ..Default::default()
                })
            }
            // Another server continues from the client's revision.
            WatchItem::Closed | WatchItem::Latched { .. } => Err(status::no_leader()),
        }
    }

    fn empty(&self) -> pb::WatchResponse {
        let header = self.router.header(self.watchers.revision());
        pb::WatchResponse { header, ..Default::default() }
    }

    fn reply(&mut self, response: &pb::WatchResponse) -> Result<(), Status> {
        self.outgoing.add(response, self.open.call())
    }
}

/// etcd's form of an error in a message.
fn reason(rejection: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", rejection.code(), rejection.message())
}
