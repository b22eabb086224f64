//! The bounded queue of a stream.
//!
//! New events of a watcher are added to its waiting item. So a slow client receives many revisions
//! in one message, as from etcd. These events may overtake those of other watchers, which have no
//! common order, but never a progress item.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::api::{Event, Notify, WatchId, WatchItem};
use super::pass::Share;
use crate::types::Revision;

/// The size of an item without its events.
const ITEM_BYTES: usize = 64;

/// No events are added to an item above this size.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// A stream's queue, filled by the hub and emptied by the stream's owner.
pub(crate) struct Outbox {
    bytes_max: usize,
    notify: Arc<dyn Notify>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    items: VecDeque<(usize, WatchItem)>,
    bytes: usize,
    /// The number of items taken so far.
    taken: usize,
    /// Incremented by items that later events must not overtake. Items of an earlier era receive no
    /// more events.
    era: u64,
    /// Watchers that found no room, with the next revision that they need.
    fallen_behind: Vec<(WatchId, Revision)>,
    /// Set when the state of the watchers was replaced.
    ended: Option<Ended>,
    /// The owner was notified and has not found the queue empty since.
    is_notified: bool,
    closed: bool,
}

/// The position of a watcher's last events. The hub keeps one for each watcher.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OutboxPosition {
    /// 0 if there are none.
    era: u64,
    /// Counted from the first item of the stream.
    at: usize,
}

/// The queue while the hub adds events of many watchers.
pub(crate) struct OutboxWriter<'a> {
    outbox: &'a Outbox,
    inner: MutexGuard<'a, Inner>,
    /// Whether anything was added.
    added: bool,
}

/// Records that the store's state was replaced, which ends all watchers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended {
    /// Watchers of states before this generation end.
    pub(crate) before: u64,
    /// The compacted revision that they receive.
    pub(crate) compact_revision: Revision,
}

/// The result of taking items.
#[derive(Default)]
pub(crate) struct Taken {
    pub(crate) items: Vec<WatchItem>,
    pub(crate) bytes: usize,
    pub(crate) fallen_behind: Vec<(WatchId, Revision)>,
    /// Whether the queue is empty now.
    pub(crate) emptied: bool,
    /// Set when watchers of a replaced state must be ended. Only returned when the queue is empty.
    pub(crate) ended: Option<Ended>,
}

impl Outbox {
    pub(crate) fn new(bytes_max: usize, notify: Arc<dyn Notify>) -> Self {
        Self { bytes_max, notify, inner: Mutex::new(Inner { era: 1, ..Inner::default() }) }
    }

    /// Locks the queue until [`OutboxWriter::done`].
    pub(crate) fn fill(&self) -> OutboxWriter<'_> {
        OutboxWriter { outbox: self, inner: self.inner.lock(), added: false }
    }

    /// Adds the response to a progress request. If there is no room, it is omitted.
    pub(crate) fn push_progress(&self, id: Option<WatchId>, revision: Revision) {
        let mut inner = self.inner.lock();
        if inner.has_room(ITEM_BYTES, self.bytes_max) {
            inner.bytes += ITEM_BYTES;
            inner.era += 1;
            inner.items.push_back((ITEM_BYTES, WatchItem::Progress { id, revision }));
            drop(inner);
            self.notify_owner();
        }
    }

    /// Adds the last item.
    pub(crate) fn close(&self, end: WatchItem) {
        let mut inner = self.inner.lock();
        if !inner.closed {
            inner.closed = true;
            inner.items.push_back((ITEM_BYTES, end));
        }
        drop(inner);
        self.notify_owner();
    }

    /// Ends the watchers of a replaced state after the queue is empty.
    pub(crate) fn end_watchers(&self, ended: Ended) {
        self.inner.lock().ended = Some(ended);
        self.notify_owner();
    }

    /// Notifies the owner, unless that has already happened.
    pub(crate) fn notify_owner(&self) {
        let is_notified = std::mem::replace(&mut self.inner.lock().is_notified, true);
        if !is_notified {
            self.notify.notify();
        }
    }

    /// Notifies the owner in any case.
    pub(crate) fn notify_owner_again(&self) {
        self.inner.lock().is_notified = true;
        self.notify.notify();
    }

    /// Takes about `bytes_max`, at least one item if there is one.
    pub(crate) fn take(&self, bytes_max: usize) -> Taken {
        let mut inner = self.inner.lock();
        let mut taken = Taken::default();
        while taken.items.is_empty() || taken.bytes < bytes_max {
            let Some((bytes, item)) = inner.items.pop_front() else { break };
            inner.bytes -= bytes.min(inner.bytes);
            inner.taken += 1;
            taken.bytes += bytes;
            taken.items.push(item);
        }
        taken.fallen_behind = std::mem::take(&mut inner.fallen_behind);
        taken.emptied = inner.items.is_empty();
        if taken.emptied {
            taken.ended = inner.ended.take();
        }
        taken
    }

    /// Enables the next notification, because the owner found nothing. Returns false if there are
    /// items after all.
    pub(crate) fn wait_for_notification(&self) -> bool {
        let mut inner = self.inner.lock();
        let nothing = inner.items.is_empty() && inner.ended.is_none();
        if nothing {
            inner.is_notified = false;
        }
        nothing
    }

    /// The number of waiting events.
    pub(crate) fn events_waiting(&self) -> usize {
        let events = |(_, item): &(usize, WatchItem)| match item {
            WatchItem::Events { events, .. } => events.len(),
            _ => 0,
        };
        self.inner.lock().items.iter().map(events).sum()
    }

    /// Drops the waiting items of one watcher.
    pub(crate) fn forget(&self, id: WatchId) {
        let mut inner = self.inner.lock();
        inner.retain(|item| match item {
            WatchItem::Events { id: other, .. } | WatchItem::Compacted { id: other, .. } => {
                *other != id
            }
            WatchItem::Progress { id: other, .. } => *other != Some(id),
            WatchItem::Closed | WatchItem::Latched { .. } => true,
        });
        inner.fallen_behind.retain(|(other, _)| *other != id);
    }

    /// Drops waiting responses to progress requests about the whole stream.
    pub(crate) fn drop_stream_progress(&self) {
        let of_stream = |item: &WatchItem| matches!(item, WatchItem::Progress { id: None, .. });
        self.inner.lock().retain(|item| !of_stream(item));
    }
}

impl OutboxWriter<'_> {
    /// Adds events of a watcher. Returns false if there is no room: the watcher then falls behind.
    /// This is recorded together with the items that fill the queue, for which the owner is
    /// notified anyway.
    pub(crate) fn push(
        &mut self,
        id: WatchId,
        revision: Revision,
        share: Share,
        position: &mut OutboxPosition,
    ) -> bool {
        let inner = &mut *self.inner;
        let Share { events, bytes } = share;
        if !inner.has_room(bytes, self.outbox.bytes_max) {
            let next = events.iter().next().map_or(revision, |event| event.record.mod_revision());
            inner.fallen_behind.push((id, next));
            return false;
        }
        self.added = true;
        inner.bytes += bytes;
        match inner.waiting(*position) {
            Some((waiting_bytes, WatchItem::Events { revision: last, events: before, .. }))
                if *waiting_bytes < JOINED_BYTES_MAX =>
            {
                *waiting_bytes += bytes;
                *last = revision;
                before.join(events);
            }
            _ => {
                *position = OutboxPosition { era: inner.era, at: inner.taken + inner.items.len() };
                inner.items.push_back((bytes, WatchItem::Events { id, revision, events }));
            }
        }
        true
    }

    /// Notifies the owner once for everything that was added.
    pub(crate) fn done(mut self) {
        let is_notified = !self.added || std::mem::replace(&mut self.inner.is_notified, true);
        drop(self.inner);
        if !is_notified {
            self.outbox.notify.notify();
        }
    }
}

impl Inner {
    /// An empty queue accepts one item of any size.
    fn has_room(&self, bytes: usize, bytes_max: usize) -> bool {
        !self.closed && (self.bytes + bytes <= bytes_max || self.items.is_empty())
    }

    fn retain(&mut self, keep: impl Fn(&WatchItem) -> bool) {
        self.items.retain(|(_, item)| keep(item));
        self.bytes = self.items.iter().map(|(bytes, _)| bytes).sum();
        self.era += 1;
    }

    /// The watcher's last events, if they are still waiting and no other kind of item follows them.
    fn waiting(&mut self, position: OutboxPosition) -> Option<&mut (usize, WatchItem)> {
        let at = position.at.checked_sub(self.taken).filter(|_| position.era == self.era)?;
        self.items.get_mut(at)
    }
}

/// The size of events in the queue. Shared events count in full for each watcher.
pub(crate) fn events_bytes<'a>(events: impl IntoIterator<Item = &'a Event>) -> usize {
    let bytes = |event: &Event| {
        let previous = event.previous.as_ref().map_or(0, |record| record.message().len());
        event.record.message().len() + previous + ITEM_BYTES
    };
    ITEM_BYTES + events.into_iter().map(bytes).sum::<usize>()
}

#[cfg(test)]
#[path = "outbox_tests.rs"]
mod tests;
