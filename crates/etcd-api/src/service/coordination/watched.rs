//! Waits for events of keys, without a task or a timer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use decube_engine::{Error, Events, KeyRange, Revision, WatchItem, WatchRequest, WatchStream};
use tonic::Status;

use super::steps::Steps;
use crate::inbox::StreamWaker;
use crate::status;

/// Bytes of events taken from the engine at once.
const TAKE_BYTES_MAX: usize = 64 << 10;

/// A watched key or range.
pub(super) struct Watched {
    watchers: WatchStream,
    waker: Arc<StreamWaker>,
    taken: VecDeque<WatchItem>,
}

impl Watched {
    /// Watches from this revision on; an empty `end` means one key.
    pub(super) fn new(steps: Steps<'_>, key: Bytes, end: Bytes, from: i64) -> Result<Self, Status> {
        let (watchers, waker) = steps.store.watch_stream()?;
        let range = KeyRange { key, end };
        let request = WatchRequest { range, start_revision: Revision(from), ..Default::default() };
        let rejected = |error: decube_engine::WatchRejection| Status::unknown(error.to_string());
        watchers.create(request).map_err(rejected)?;
        Ok(Self { watchers, waker, taken: VecDeque::new() })
    }

    /// The next events, with the store's revision.
    pub(super) async fn next(&mut self, steps: Steps<'_>) -> Result<(Revision, Events), Status> {
        let item = poll_fn(|context| {
            if self.taken.is_empty() {
                self.waker.arm(context);
                self.taken.extend(self.watchers.take(TAKE_BYTES_MAX));
            }
            self.taken.pop_front().map_or(Poll::Pending, Poll::Ready)
        });
        let item = tokio::select! {
            biased;
            () = steps.draining.cancelled() => return Err(status::stopped()),
            item = item => item,
        };
        match item {
            WatchItem::Events { revision, events, .. } => Ok((revision, events)),
            WatchItem::Compacted { .. } => Err(Status::unknown(status::COMPACTED)),
            WatchItem::Latched { reason } => Err(status::rejection(&Error::Latched { reason })),
            WatchItem::Closed | WatchItem::Progress { .. } => Err(status::stopped()),
        }
    }
}
