//! Many watchers of one client.
//!
//! Each watcher knows the next revision that it needs. It takes it from the feed or, if that does
//! not go back far enough, from the engine, in limited batches. So nothing is queued for a client
//! that does not read.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use decube_engine::{
    Error as CommandError, Event as WatchEvent, KeyRange, Revision, WatchId, WatchItem,
    WatchRejection, WatchRequest,
};
use tokio::sync::watch;

use crate::draft::Change;
use crate::error::Error;
use crate::feed::{Feed, Published};
use crate::keys::Span;
use crate::snapshot::Storage;
use crate::values::Event;

/// Maximum number of watchers of one client.
const WATCHERS_MAX: usize = 100_000;

/// The watchers of one client.
pub struct Watchers {
    storage: Storage,
    feed: Weak<Feed>,
    published: watch::Receiver<Published>,
    by_id: BTreeMap<WatchId, Watcher>,
    next_id: i64,
    progress_requests: BTreeSet<Option<WatchId>>,
    ready: Vec<WatchItem>,
}

struct Watcher {
    request: WatchRequest,
    /// The next revision; `None` after its history was compacted.
    next: Option<Revision>,
    /// The last compaction before the watcher. Versions before it may still exist, and are omitted.
    compact_revision: Revision,
}

impl Watcher {
    fn wants(&self, key: &[u8], is_delete: bool) -> bool {
        let is_omitted = if is_delete { self.request.no_delete } else { self.request.no_put };
        !is_omitted && Span::of(&self.request.range).contains(key)
    }
}

impl Watchers {
    pub(crate) fn new(storage: Storage, feed: &Arc<Feed>) -> Self {
        Self {
            storage,
            feed: Arc::downgrade(feed),
            published: feed.published(),
            by_id: BTreeMap::new(),
            next_id: 0,
            progress_requests: BTreeSet::new(),
            ready: Vec::new(),
        }
    }

    /// The latest revision that watchers may see.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.published.borrow().revision
    }

    /// Creates a watcher. Returns its id and the current revision, after which its events start
    /// unless an earlier revision is requested.
    pub fn create(
        &mut self,
        mut request: WatchRequest,
    ) -> Result<(WatchId, Revision), WatchRejection> {
        if request.start_revision.0 < 0 {
            return Err(WatchRejection::NegativeStart);
        }
        if request.range.key.is_empty() {
            request.range.key = Bytes::from_static(b"\0");
        }
        if let KeyRange { key, end } = &request.range
            && !end.is_empty()
            && **end != *b"\0"
            && key >= end
        {
            return Err(WatchRejection::EmptyRange);
        }
        if self.by_id.len() >= WATCHERS_MAX {
            return Err(WatchRejection::TooManyWatchers);
        }
        let id = match request.id {
            Some(id) if self.by_id.contains_key(&id) => return Err(WatchRejection::DuplicateId),
            Some(id) => id,
            None => self.free_id(),
        };
        let Published { revision, compact_revision } = *self.published.borrow();
        let first = match request.start_revision {
            Revision(0) => Revision(revision.0 + 1),
            start => start,
        };
        // Later compactions do not matter as long as the feed has the changes.
        let is_compacted = first < compact_revision;
        if is_compacted {
            self.ready.push(WatchItem::Compacted { id, compact_revision });
        }
        let next = (!is_compacted).then_some(first);
        self.by_id.insert(id, Watcher { request, next, compact_revision });
        // A pass visits all watchers, so only one that has items already may cause it.
        if first <= revision {
            self.published.mark_changed();
        }
        Ok((id, revision))
    }

    fn free_id(&mut self) -> WatchId {
        while self.by_id.contains_key(&WatchId(self.next_id)) {
            self.next_id += 1;
        }
        self.next_id += 1;
        WatchId(self.next_id - 1)
    }

    /// Ends a watcher; returns false if it does not exist.
    pub fn cancel(&mut self, id: WatchId) -> bool {
        self.ready.retain(|item| !matches!(item, WatchItem::Events { id: of, .. } if *of == id));
        self.by_id.remove(&id).is_some()
    }

    /// Requests progress of a watcher, or of all with `None`. It follows the events that it covers.
    pub fn request_progress(&mut self, id: Option<WatchId>) {
        if self.progress_requests.insert(id) {
            self.published.mark_changed();
        }
    }

    /// Waits until there may be items to [`Watchers::take`]. The future may be dropped.
    pub async fn wait(&mut self) {
        // It fails after the end of the term, which `take` reports.
        drop(self.published.changed().await);
    }

    /// Returns the next items, which may be none. The last one is [`WatchItem::Closed`], when this
    /// server does not write any more. It reads history, which begins again if the future is dropped.
    pub async fn take(&mut self) -> Vec<WatchItem> {
        let has_ended = self.published.has_changed().is_err();
        let published = *self.published.borrow_and_update();
        if let Err(error) = self.collect(published).await {
            tracing::debug!(%error, "cannot read history for a watcher");
            return vec![WatchItem::Closed];
        }
        self.ready.extend(has_ended.then_some(WatchItem::Closed));
        mem::take(&mut self.ready)
    }

    /// Moves all watchers forward by one batch.
    async fn collect(&mut self, published: Published) -> Result<(), Error> {
        let ids: Vec<_> = self.by_id.keys().copied().collect();
        let mut is_behind = false;
        for id in ids {
            let Some(watcher) = self.by_id.get(&id) else { continue };
            let Some(next) = watcher.next.filter(|next| *next <= published.revision) else {
                continue;
            };
            let revision = published.revision;
            let Some(feed) = self.feed.upgrade() else { return Err(Error::NotLeader) };
            let predicate =
                |change: &Change| watcher.wants(change.record.key(), change.record.is_tombstone());
            let recent = feed.changes_from(next, revision, predicate);
            drop(feed);
            let read = match recent {
                Some(batch) => Ok(batch),
                None => read_history(&self.storage, watcher, next).await,
            };
            let (changes, through) = match read {
                Err(Error::Rejected(CommandError::Compacted { compact_revision })) => {
                    self.ready.push(WatchItem::Compacted { id, compact_revision });
                    self.set_next(id, None);
                    continue;
                }
                read => read?,
            };
            is_behind |= through < revision;
            let (prev_kv, kept_from) = (watcher.request.prev_kv, watcher.compact_revision);
            let events: Vec<_> = changes
                .into_iter()
                .map(|Change { record, previous, .. }| WatchEvent {
                    previous: previous.filter(|_| prev_kv && record.mod_revision() > kept_from),
                    record,
                })
                .collect();
            if !events.is_empty() {
                let revision = revision.max(through);
                self.ready.push(WatchItem::Events { id, revision, events: events.into() });
            }
            self.set_next(id, Some(Revision(through.0 + 1)));
        }
        if is_behind {
            self.published.mark_changed();
        } else {
            self.send_progress(published.revision);
        }
        Ok(())
    }

    fn set_next(&mut self, id: WatchId, next: Option<Revision>) {
        if let Some(watcher) = self.by_id.get_mut(&id) {
            watcher.next = next;
        }
    }

    /// As in etcd, there is no response without watchers, or while one starts in the future.
    fn send_progress(&mut self, revision: Revision) {
        for id in mem::take(&mut self.progress_requests) {
            let mut asked =
                id.map_or_else(|| self.by_id.range(..), |id| self.by_id.range(id..=id)).peekable();
            let exists = asked.peek().is_some();
            let is_synced = |next: Revision| next.0 == revision.0 + 1;
            if exists && asked.all(|(_, watcher)| watcher.next.is_some_and(is_synced)) {
                self.ready.push(WatchItem::Progress { id, revision });
            }
        }
    }
}

async fn read_history(
    storage: &Storage,
    watcher: &Watcher,
    next: Revision,
) -> Result<(Vec<Change>, Revision), Error> {
    let matches_filter = |event: &Event| watcher.wants(&event.key, event.is_delete);
    storage.snapshot().await?.changes_from(next, matches_filter, watcher.request.prev_kv).await
}
