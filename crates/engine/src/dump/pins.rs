//! Pins: they keep history that a dump has yet to read.
//!
//! A pin names the compaction that its dump already includes. A later compaction is accepted at
//! once, but drops nothing while the pin is held. If the dump is not read for a minute, the pin is
//! lost and the dump fails.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::clock::Clock;
use crate::types::Revision;

/// A pin that is not read for this long no longer blocks compaction.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Open dumps, including checkpoints.
const PINS_MAX: usize = 64;

/// All pins of a store. No other lock is taken while its lock is held.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    inner: Mutex<Inner>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Inner {
    pins: HashMap<u64, PinState>,
    next_id: u64,
    closed: bool,
}

#[derive(Clone, Copy, Debug)]
struct PinState {
    compact_revision: Revision,
    touched: Duration,
}

/// Keeps a compaction from dropping history that a reader needs, until dropped or lost.
#[derive(Debug)]
pub(crate) struct Pin {
    id: u64,
    pins: Arc<Pins>,
}

/// The pin was revoked, because it was idle and blocked a compaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PinLost;

impl Pins {
    /// Pins the history that a compaction after `compact_revision`, which is published, would drop.
    /// Call it with the state's lock held. Returns `None` when too many dumps are open.
    pub(crate) fn hold(self: &Arc<Self>, compact_revision: Revision, now: Duration) -> Option<Pin> {
        let mut inner = self.inner.lock();
        if inner.pins.len() >= PINS_MAX {
            inner.pins.retain(|_, held| !held.is_idle(now));
        }
        if inner.pins.len() >= PINS_MAX {
            return None;
        }
        inner.next_id += 1;
        let id = inner.next_id;
        inner.pins.insert(id, PinState { compact_revision, touched: now });
        drop(inner);
        Some(Pin { id, pins: Arc::clone(self) })
    }

    /// Waits until no pin needs history before this compaction.
    pub(crate) fn wait_until_free(&self, through: Revision, clock: &dyn Clock) {
        let mut inner = self.inner.lock();
        while !inner.closed {
            let now = clock.monotonic();
            inner.pins.retain(|_, held| held.compact_revision >= through || !held.is_idle(now));
            let holders = inner.pins.values().filter(|held| held.compact_revision < through);
            let Some(touched) = holders.map(|held| held.touched).min() else { return };
            let left = (touched + IDLE_MAX).saturating_sub(now);
            self.changed.wait_for(&mut inner, left);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.inner.lock().pins.len()
    }

    /// Wakes waiting threads after the time was moved by hand.
    pub(crate) fn recheck(&self) {
        let _inner = self.inner.lock();
        self.changed.notify_all();
    }

    pub(crate) fn close(&self) {
        self.inner.lock().closed = true;
        self.changed.notify_all();
    }
}

impl PinState {
    fn is_idle(&self, now: Duration) -> bool {
        now.saturating_sub(self.touched) >= IDLE_MAX
    }
}

impl Pin {
    /// Marks the pin as read. Call it with the state's lock held, because a pin is lost before any
    /// version is dropped.
    pub(crate) fn touch(&self, now: Duration) -> Result<(), PinLost> {
        let mut inner = self.pins.inner.lock();
        inner.pins.get_mut(&self.id).ok_or(PinLost)?.touched = now;
        Ok(())
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.pins.inner.lock().pins.remove(&self.id);
        self.pins.changed.notify_all();
    }
}
