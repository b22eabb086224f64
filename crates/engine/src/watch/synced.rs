//! The streams and their synced watchers.

use std::sync::Arc;

use slab::Slab;

use super::api::{WatchId, WatchItem};
use super::interest::Interest;
use super::matcher::Matcher;
use super::outbox::{Outbox, OutboxPosition};
use super::pass::{self, Share};
use crate::error::Error;
use crate::state::Change;
use crate::types::Revision;
use crate::values::OpenFiles;

/// The synced watchers and their streams, protected by the hub's lock.
#[derive(Default)]
pub(super) struct Synced {
    /// All events up to here were sent. Undefined while there are no synced watchers.
    pub(super) cursor: Revision,
    /// Why the streams have ended.
    pub(super) ended: Option<Error>,
    slots: Slab<Slot>,
    matcher: Matcher,
    streams: Slab<Stream>,
}

struct Stream {
    outbox: Arc<Outbox>,
    /// The stream's events in the current pass, by the slots of its watchers.
    shares: Vec<(usize, Share)>,
}

/// A synced watcher.
pub(super) struct Slot {
    stream: StreamKey,
    id: WatchId,
    interest: Arc<Interest>,
    /// The requested start revision if it was in the future, otherwise zero.
    pub(super) start: Revision,
    /// The first revision that it wants.
    first: Revision,
    /// The position of its last events in the outbox.
    position: OutboxPosition,
}

/// A watcher that becomes synced.
#[derive(Clone, Copy)]
pub(crate) struct Watcher<'a> {
    pub(crate) stream: StreamKey,
    pub(crate) id: WatchId,
    pub(crate) interest: &'a Arc<Interest>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamKey(usize);

/// The key of a synced watcher. It can be reused, so it is only valid together with the stream and
/// the watcher's id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotKey(usize);

impl Synced {
    pub(super) fn add_stream(&mut self, outbox: &Arc<Outbox>) -> StreamKey {
        let stream = Stream { outbox: Arc::clone(outbox), shares: Vec::new() };
        StreamKey(self.streams.insert(stream))
    }

    pub(super) fn remove_stream(&mut self, key: StreamKey) {
        self.streams.try_remove(key.0);
    }

    pub(super) fn outbox(&self, key: StreamKey) -> Option<&Outbox> {
        Some(&self.streams.get(key.0)?.outbox)
    }

    pub(super) fn outboxes(&self) -> impl Iterator<Item = &Outbox> {
        self.streams.iter().map(|(_, stream)| &*stream.outbox)
    }

    /// Removes and returns all outboxes.
    pub(super) fn take_streams(&mut self) -> impl Iterator<Item = Arc<Outbox>> {
        self.streams.drain().map(|stream| stream.outbox)
    }

    pub(super) fn slot(&self, stream: StreamKey, id: WatchId, key: SlotKey) -> Option<&Slot> {
        self.slots.get(key.0).filter(|slot| slot.id == id && slot.stream == stream)
    }

    pub(super) fn insert(
        &mut self,
        watcher: Watcher<'_>,
        start: Revision,
        first: Revision,
    ) -> SlotKey {
        let Watcher { stream, id, interest } = watcher;
        let position = OutboxPosition::default();
        let at = self.slots.insert(Slot {
            stream,
            id,
            interest: Arc::clone(interest),
            start,
            first,
            position,
        });
        self.matcher.insert(&interest.range, at);
        SlotKey(at)
    }

    pub(super) fn remove(&mut self, key: SlotKey) {
        if let Some(slot) = self.slots.try_remove(key.0) {
            self.matcher.remove(&slot.interest.range, key.0);
        }
    }

    /// Removes all watchers.
    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.matcher = Matcher::default();
    }

    /// Adds changes to the outboxes. Returns the number of watchers that found no room and are no
    /// longer synced.
    pub(super) fn dispatch(&mut self, changes: &[Change], files: &OpenFiles) -> usize {
        self.matcher.settle();
        let touched = self.distribute(changes, files);
        let mut left = Vec::new();
        for key in touched {
            let Some(stream) = self.streams.get_mut(key.0) else { continue };
            let mut box_of_stream = stream.outbox.fill();
            for (at, share) in std::mem::take(&mut stream.shares) {
                let Some(slot) = self.slots.get_mut(at) else { continue };
                if !box_of_stream.push(slot.id, self.cursor, share, &mut slot.position) {
                    left.push(SlotKey(at));
                }
            }
            box_of_stream.done();
        }
        let count = left.len();
        for key in left {
            self.remove(key);
        }
        count
    }

    /// Determines the events of each watcher. Returns the streams that receive any. A stream ends
    /// if a value for it cannot be read.
    fn distribute(&mut self, changes: &[Change], files: &OpenFiles) -> Vec<StreamKey> {
        let mut touched = Vec::new();
        for mut matched in pass::by_range(&self.matcher, changes) {
            for &at in matched.watchers {
                let Some(slot) = self.slots.get(at) else { continue };
                let share = matched.share(slot.interest.kinds, slot.first, files);
                let Some(stream) = self.streams.get_mut(slot.stream.0) else { continue };
                let share = match share {
                    Ok(Some(share)) => share,
                    Ok(None) => continue,
                    Err(error) => {
                        stream.outbox.close(WatchItem::end(&error));
                        continue;
                    }
                };
                if stream.shares.is_empty() {
                    touched.push(slot.stream);
                }
                stream.shares.push((at, share));
            }
        }
        touched
    }
}
