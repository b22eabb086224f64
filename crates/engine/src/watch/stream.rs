//! The client's side of many watchers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::api::{Notify, WatchId, WatchItem, WatchRejection, WatchRequest};
use super::catch_up::{self, Batched};
use super::hub::Cursor;
use super::interest::Interest;
use super::outbox::{Ended, Outbox, Taken, events_bytes};
use super::synced::{self, SlotKey, StreamKey};
use crate::error::Error;
use crate::store::Core;
use crate::types::Revision;

/// The maximum number of history batches in one call of [`WatchStream::take`].
const BATCHES_MAX: usize = 64;

/// Many watchers that share one queue. Dropping it ends all of them.
pub struct WatchStream {
    core: Arc<Core>,
    outbox: Arc<Outbox>,
    /// The stream's key in the hub.
    key: StreamKey,
    watchers_max: usize,
    /// Locked before the hub.
    control: Mutex<Control>,
}

#[derive(Default)]
struct Control {
    watchers: BTreeMap<WatchId, Watcher>,
    next_id: i64,
    /// Watchers that may be behind. It may contain others that are synced again or removed.
    behind: VecDeque<WatchId>,
}

struct Watcher {
    interest: Arc<Interest>,
    phase: Phase,
    /// Generation of the state on which it was created, or of an earlier one.
    generation: u64,
}

#[derive(Clone, Copy)]
enum Phase {
    /// The hub sends its events while the slot is valid.
    Synced(SlotKey),
    /// It reads history from this revision on.
    Behind(Revision),
    /// Its history is compacted. It receives nothing more.
    Compacted,
}

impl WatchStream {
    pub(crate) fn open(
        core: &Arc<Core>,
        notify: Arc<dyn Notify>,
        limits: Limits,
    ) -> Result<Self, Error> {
        let outbox = Arc::new(Outbox::new(limits.queue_bytes_max, notify));
        let key = core.hub.open_stream(&outbox)?;
        let watchers_max = limits.watchers_max;
        let core = Arc::clone(core);
        Ok(Self { core, outbox, key, watchers_max, control: Mutex::default() })
    }

    /// Creates a watcher. Returns its id and the store's current revision. Its events start at the
    /// requested revision, or right after the returned one.
    pub fn create(&self, request: WatchRequest) -> Result<(WatchId, Revision), WatchRejection> {
        let start = request.start_revision;
        if start.0 < 0 {
            return Err(WatchRejection::NegativeStart);
        }
        let requested_id = request.id;
        let interest = Arc::new(Interest::of(request)?);
        self.core.check_open().map_err(|_| WatchRejection::Closed)?;
        let mut control = self.control.lock();
        if control.watchers.len() >= self.watchers_max {
            return Err(WatchRejection::TooManyWatchers);
        }
        let id = control.choose_id(requested_id)?;
        // Read this before the revision. An older generation can only end the watcher needlessly; a
        // newer one could miss a replacement.
        let generation = self.core.state.read().generation;
        let joined = self.core.hub.join_now(&self.core, self.joining(id, &interest), start);
        let (slot, revision) = joined.ok_or(WatchRejection::Closed)?;
        if start.0 > 0 {
            // A waiting response would seem to include this watcher, which has yet to read history.
            self.outbox.drop_stream_progress();
        }
        let phase = slot.map_or(Phase::Behind(start), Phase::Synced);
        if matches!(phase, Phase::Behind(_)) {
            control.behind.push_back(id);
        }
        control.watchers.insert(id, Watcher { interest, phase, generation });
        self.core.hub.watchers.fetch_add(1, Ordering::Relaxed);
        drop(control);
        if matches!(phase, Phase::Behind(_)) {
            self.outbox.notify_owner();
        }
        Ok((id, revision))
    }

    /// Ends a watcher. Returns false if it does not exist. None of its events are returned
    /// afterwards.
    pub fn cancel(&self, id: WatchId) -> bool {
        let mut control = self.control.lock();
        let Some(watcher) = control.watchers.remove(&id) else { return false };
        if let Phase::Synced(slot) = watcher.phase {
            self.core.hub.leave(self.key, id, slot);
        }
        self.outbox.forget(id);
        self.core.hub.watchers.fetch_sub(1, Ordering::Relaxed);
        true
    }

    /// Requests progress of one watcher, or of the whole stream with `None`. The response follows
    /// all events that it covers. As in etcd there is no response if the stream has no watcher, or
    /// while a requested one is behind or starts in the future. A waiting response is dropped when
    /// such a watcher is created.
    pub fn request_progress(&self, id: Option<WatchId>) {
        let control = self.control.lock();
        let asked = match id {
            Some(id) => control.watchers.range(id..=id),
            None => control.watchers.range(..),
        };
        let synced: Option<Vec<_>> = asked
            .map(|(id, watcher)| match watcher.phase {
                Phase::Synced(slot) => Some((*id, slot)),
                Phase::Behind(_) | Phase::Compacted => None,
            })
            .collect();
        if let Some(watchers) = synced {
            self.core.hub.progress(&self.core, self.key, &watchers, id);
        }
    }

    /// Takes waiting items, about `bytes_max`, at least one if there is one. Watchers that are
    /// behind read their history here, on the caller's thread, in limited batches. If the result is
    /// empty, the stream's [`super::Notify`] is called later.
    pub fn take(&self, bytes_max: usize) -> Vec<WatchItem> {
        let mut control = self.control.lock();
        loop {
            let taken = self.outbox.take(bytes_max);
            let Taken { mut items, bytes, fallen_behind, emptied, ended } = taken;
            for (id, next) in fallen_behind {
                control.fall_behind(id, next);
            }
            if items.last().is_some_and(WatchItem::is_end) {
                control.behind.clear();
            }
            if let Some(ended) = ended {
                self.end_watchers(&mut control, ended, &mut items);
            }
            // Waiting items precede the history that their watchers have yet to read.
            if emptied {
                let left = bytes_max.saturating_sub(bytes);
                self.catch_up(&mut control, &mut items, left);
            }
            if !items.is_empty() {
                return items;
            }
            if !control.behind.is_empty() {
                // More history remains, but other streams of the caller should get a turn.
                drop(control);
                self.outbox.notify_owner_again();
                return items;
            }
            if self.outbox.wait_for_notification() {
                return items;
            }
        }
    }

    /// Whether a watcher may have to read history.
    pub fn is_behind(&self) -> bool {
        !self.control.lock().behind.is_empty()
    }

    /// Ends the watchers of a replaced state.
    fn end_watchers(&self, control: &mut Control, ended: Ended, items: &mut Vec<WatchItem>) {
        for (id, watcher) in &mut control.watchers {
            if watcher.generation >= ended.before {
                continue;
            }
            match std::mem::replace(&mut watcher.phase, Phase::Compacted) {
                Phase::Compacted => continue,
                Phase::Synced(slot) => self.core.hub.leave(self.key, *id, slot),
                Phase::Behind(_) => {}
            }
            let compact_revision = ended.compact_revision;
            items.push(WatchItem::Compacted { id: *id, compact_revision });
        }
    }

    fn catch_up(&self, control: &mut Control, items: &mut Vec<WatchItem>, bytes_max: usize) {
        let mut bytes = 0;
        for _ in 0..BATCHES_MAX {
            if bytes >= bytes_max && !items.is_empty() {
                return;
            }
            let Some(id) = control.behind.pop_front() else { return };
            let Some(watcher) = control.watchers.get_mut(&id) else { continue };
            let Phase::Behind(next) = watcher.phase else { continue };
            let generation = watcher.generation;
            let read = catch_up::read(&self.core, &watcher.interest, next, generation);
            let (events, through, revision) = match read {
                Batched::Events { events, through, published } => (events, through, published),
                Batched::Compacted(compact_revision) => {
                    watcher.phase = Phase::Compacted;
                    items.push(WatchItem::Compacted { id, compact_revision });
                    continue;
                }
                // The hub ends it through the outbox.
                Batched::Replaced => continue,
                Batched::Failed(error) => {
                    control.behind.clear();
                    items.push(WatchItem::end(&error));
                    return;
                }
            };
            if !events.is_empty() {
                bytes += events_bytes(events.iter());
                items.push(WatchItem::Events { id, revision, events });
            }
            watcher.phase = Phase::Behind(Revision(through.0 + 1));
            if through >= revision {
                let joining = self.joining(id, &watcher.interest);
                let seen = Cursor { through, generation };
                let slot = self.core.hub.join(&self.core, joining, seen);
                watcher.phase = slot.map_or(watcher.phase, Phase::Synced);
            }
            if matches!(watcher.phase, Phase::Behind(_)) {
                control.behind.push_back(id);
            }
        }
    }

    fn joining<'a>(&self, id: WatchId, interest: &'a Arc<Interest>) -> synced::Watcher<'a> {
        synced::Watcher { stream: self.key, id, interest }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) watchers_max: usize,
    pub(crate) queue_bytes_max: usize,
}

impl Control {
    fn choose_id(&mut self, requested: Option<WatchId>) -> Result<WatchId, WatchRejection> {
        if let Some(id) = requested {
            let taken = self.watchers.contains_key(&id);
            return if taken { Err(WatchRejection::DuplicateId) } else { Ok(id) };
        }
        while self.watchers.contains_key(&WatchId(self.next_id)) {
            self.next_id += 1;
        }
        let id = WatchId(self.next_id);
        self.next_id += 1;
        Ok(id)
    }

    fn fall_behind(&mut self, id: WatchId, next: Revision) {
        if let Some(watcher) = self.watchers.get_mut(&id) {
            watcher.phase = Phase::Behind(next);
            self.behind.push_back(id);
        }
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let control = self.control.get_mut();
        for (id, watcher) in &control.watchers {
            if let Phase::Synced(slot) = watcher.phase {
                self.core.hub.leave(self.key, *id, slot);
            }
        }
        self.core.hub.watchers.fetch_sub(control.watchers.len(), Ordering::Relaxed);
        self.core.hub.close_stream(self.key);
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let watchers = self.control.lock().watchers.len();
        f.debug_struct("WatchStream").field("watchers", &watchers).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
