//! The hub: it sends new events to synced watchers.
//!
//! The hub reads the history with a cursor. The writer only wakes it; there is no queue between
//! them. Every thread that holds the hub's lock may advance the cursor, for example to make sure
//! that all published events were sent. A watcher whose stream is full leaves the hub and reads
//! history on its owner's thread until it can join again.
//!
//! A panic while events are sent latches the store and ends all streams, because some watchers may
//! have missed events.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};

use parking_lot::Mutex;

use super::api::{WatchId, WatchItem};
use super::outbox::{Ended, Outbox};
use super::synced::{SlotKey, StreamKey, Synced, Watcher};
use crate::broken::{self, Defect};
use crate::error::Error;
use crate::store::Core;
use crate::types::Revision;

/// All streams and their synced watchers.
#[derive(Default)]
pub(crate) struct Hub {
    /// Lock order: a stream's `control`, this, `Core::state`, an outbox.
    inner: Mutex<Synced>,
    /// The number of synced watchers. The writer skips the wake-up if it is zero.
    synced: AtomicUsize,
    /// The number of all watchers.
    pub(crate) watchers: AtomicUsize,
    woken: AtomicBool,
    thread: OnceLock<Thread>,
}

/// How far a watcher has read the history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub(crate) through: Revision,
    /// Generation of the state that was read.
    pub(crate) generation: u64,
}

impl Hub {
    /// The main loop of the watch hub's thread.
    pub(crate) fn run(&self, core: &Core) {
        let _ = self.thread.set(thread::current());
        loop {
            while !self.woken.swap(false, Ordering::SeqCst) {
                thread::park();
            }
            let mut inner = self.inner.lock();
            if inner.ended.is_some() {
                return;
            }
            self.hand_out(&mut inner, core);
        }
    }

    /// Wakes the hub after a publication, if there are synced watchers.
    pub(crate) fn published(&self) {
        if self.synced.load(Ordering::SeqCst) > 0 {
            self.wake();
        }
    }

    fn wake(&self) {
        if !self.woken.swap(true, Ordering::SeqCst)
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
    }

    /// Sends all published events. Afterwards synced watchers need no history up to the published
    /// revision, and a compaction may drop it.
    pub(crate) fn drain(&self, core: &Core) {
        self.hand_out(&mut self.inner.lock(), core);
    }

    /// Replaces the state: sends everything that was published, then ends all watchers as
    /// compacted.
    pub(crate) fn replace<T>(
        &self,
        core: &Core,
        compact_revision: Revision,
        swap: impl FnOnce() -> T,
    ) -> T {
        let mut inner = self.inner.lock();
        self.hand_out(&mut inner, core);
        let swapped = swap();
        let generation = core.state.read().generation;
        self.forget_watchers(&mut inner);
        // A revision of zero or less would not mean a compaction.
        let compact_revision = Revision(compact_revision.0.max(1));
        for outbox in inner.outboxes() {
            outbox.end_watchers(Ended { before: generation, compact_revision });
        }
        swapped
    }

    pub(crate) fn open_stream(&self, outbox: &Arc<Outbox>) -> Result<StreamKey, Error> {
        let mut inner = self.inner.lock();
        if let Some(reason) = &inner.ended {
            return Err(reason.clone());
        }
        Ok(inner.add_stream(outbox))
    }

    /// Removes a stream, whose watchers have left.
    pub(crate) fn close_stream(&self, stream: StreamKey) {
        self.inner.lock().remove_stream(stream);
    }

    /// Sends the remaining events and ends all streams.
    pub(crate) fn close(&self, core: &Core) {
        let mut inner = self.inner.lock();
        self.hand_out(&mut inner, core);
        self.end(&mut inner, &Error::Closed);
        drop(inner);
        self.wake();
    }

    /// Makes a new watcher synced if it wants future events only. Otherwise, if `start` is already
    /// published, it returns no slot, because the watcher must read history first. Also returns the
    /// published revision at that time. `None` if all streams have ended.
    pub(crate) fn join_now(
        &self,
        core: &Core,
        watcher: Watcher<'_>,
        start: Revision,
    ) -> Option<(Option<SlotKey>, Revision)> {
        let mut inner = self.inner.lock();
        if inner.ended.is_some() {
            return None;
        }
        let none_before = self.synced.fetch_add(1, Ordering::SeqCst) == 0;
        // The hub is woken for this watcher only by later publications.
        let published = core.revision();
        if (1..=published.0).contains(&start.0) {
            self.synced.fetch_sub(1, Ordering::SeqCst);
            return Some((None, published));
        }
        if none_before {
            inner.cursor = published;
        }
        let first = start.max(Revision(published.0 + 1));
        let slot = inner.insert(watcher, start, first);
        Some((Some(slot), published))
    }

    /// Makes a watcher synced that has read everything through `seen`. Returns `None` if it must
    /// read more history, because the hub is ahead or the next history may be gone.
    pub(crate) fn join(&self, core: &Core, watcher: Watcher<'_>, seen: Cursor) -> Option<SlotKey> {
        let mut inner = self.inner.lock();
        let none_before = self.synced.load(Ordering::SeqCst) == 0;
        let behind = !none_before && inner.cursor > seen.through;
        let state = core.state.read();
        // The revisions of a replaced state are not comparable.
        let replaced = state.generation != seen.generation;
        let gone = replaced || state.published.compact_revision > Revision(seen.through.0 + 1);
        drop(state);
        if inner.ended.is_some() || behind || gone {
            return None;
        }
        self.synced.fetch_add(1, Ordering::SeqCst);
        if none_before {
            inner.cursor = seen.through;
        }
        let slot = inner.insert(watcher, Revision(0), Revision(seen.through.0 + 1));
        if core.revision() > inner.cursor {
            self.wake();
        }
        Some(slot)
    }

    pub(crate) fn leave(&self, stream: StreamKey, id: WatchId, key: SlotKey) {
        let mut inner = self.inner.lock();
        if inner.slot(stream, id, key).is_some() {
            inner.remove(key);
            self.synced.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Handles a progress request if all these watchers are synced and have started.
    pub(crate) fn progress(
        &self,
        core: &Core,
        stream: StreamKey,
        watchers: &[(WatchId, SlotKey)],
        respond_as: Option<WatchId>,
    ) {
        let mut inner = self.inner.lock();
        self.hand_out(&mut inner, core);
        let cursor = inner.cursor;
        let ready = watchers.iter().all(|(id, key)| {
            inner.slot(stream, *id, *key).is_some_and(|slot| slot.start <= cursor)
        });
        if ready
            && !watchers.is_empty()
            && let Some(outbox) = inner.outbox(stream)
        {
            let early = i64::from(broken::strikes(Defect::EarlyProgress));
            outbox.push_progress(respond_as, Revision(cursor.0 + early));
        }
    }

    /// The number of watchers that are reading history.
    pub(crate) fn catching_up(&self) -> usize {
        let synced = self.synced.load(Ordering::Relaxed);
        self.watchers.load(Ordering::Relaxed).saturating_sub(synced)
    }

    /// The number of open streams, and of events that they have yet to take.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        let inner = self.inner.lock();
        inner.outboxes().fold((0, 0), |(streams, events), outbox| {
            (streams + 1, events + outbox.events_waiting())
        })
    }

    fn hand_out(&self, inner: &mut Synced, core: &Core) {
        let handed_out = catch_unwind(AssertUnwindSafe(|| self.hand_out_all(inner, core)));
        if let Err(panic) = handed_out {
            let latched = Error::latched_by_panic("watch hub", &*panic);
            core.queue.reject(latched.clone());
            self.end(inner, &latched);
        }
    }

    /// Ends all streams. The first reason is kept.
    fn end(&self, inner: &mut Synced, reason: &Error) {
        self.forget_watchers(inner);
        inner.ended.get_or_insert_with(|| reason.clone());
        for outbox in inner.take_streams() {
            // A panic in a stream's close must not stop the others.
            drop(catch_unwind(AssertUnwindSafe(|| outbox.close(WatchItem::end(reason)))));
        }
    }

    fn forget_watchers(&self, inner: &mut Synced) {
        inner.clear();
        self.synced.store(0, Ordering::SeqCst);
    }

    fn hand_out_all(&self, inner: &mut Synced, core: &Core) {
        while self.synced.load(Ordering::SeqCst) > 0 {
            let published = core.revision();
            let next = Revision(inner.cursor.0 + 1);
            if next > published {
                return;
            }
            let state = core.state.read();
            let (mut changes, through) = state.history.read(next, published, |_| true);
            state.values.recall_all(&mut changes);
            let files = state.values.files();
            drop(state);
            inner.cursor = through;
            let left = inner.dispatch(&changes, &files);
            self.synced.fetch_sub(left, Ordering::SeqCst);
        }
    }
}

#[cfg(test)]
#[path = "hub_tests.rs"]
mod tests;
