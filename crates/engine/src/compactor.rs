//! The thread that drops compacted versions, slice by slice, and notifies callers that wait for it.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, RwLockWriteGuard};

use crate::error::Error;
use crate::hash_kv::REMEMBERED_MAX;
use crate::mailbox::Completion;
use crate::state::Retired;
use crate::store::Core;
use crate::types::{Outcome, Revision};
use crate::writer::Reply;

/// Changes dropped before the writer and single-slice readers may take the lock.
const SLICE_CHANGES: usize = 128;

/// Slices dropped before multi-slice readers may continue. Such a read can take long. With fewer
/// slices between two of them, dropping would be slower than writing.
const SLICES: usize = 4;

/// Longest pause after a slice. A slice that took longer was interrupted.
const REST_MAX: Duration = Duration::from_millis(10);

/// The queue of compactions whose versions are still in memory, and the callers waiting for them.
#[derive(Default)]
pub(crate) struct Compactor {
    inner: Mutex<Inner>,
    wake: Condvar,
}

#[derive(Default)]
struct Inner {
    waiting: VecDeque<PendingCompaction>,
    is_dropping: bool,
    /// The state was replaced after the thread took its current compaction.
    is_replaced: bool,
    /// Everything up to this revision is dropped in the current state; zero for nothing.
    dropped_through: Revision,
    /// Callers that wait until everything up to a revision is dropped.
    waiters: Vec<(Revision, Reply)>,
    /// Why dropping has ended.
    ended: Option<Error>,
}

/// A published compaction whose versions are not dropped yet.
#[derive(Clone, Copy, Debug)]
struct PendingCompaction {
    /// The previous compaction.
    from: Revision,
    through: Revision,
    /// Generation of the compacted state.
    generation: u64,
}

impl Compactor {
    /// Queues a durable, published compaction. `from` is the previous one.
    pub(crate) fn start(&self, generation: u64, from: Revision, through: Revision) {
        let mut inner = self.inner.lock();
        inner.waiting.push_back(PendingCompaction { from, through, generation });
        // The newest compaction also drops what the older ones would drop. Their hashes would be
        // forgotten before a client could ask for them.
        if inner.waiting.len() > REMEMBERED_MAX {
            inner.waiting.pop_front();
        }
        drop(inner);
        self.wake.notify_one();
    }

    /// Replies when all versions that a compaction through this revision made unreachable are
    /// dropped.
    pub(crate) fn notify_when_dropped(&self, through: Revision, reply: Reply) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        if let Some(reason) = &inner.ended {
            return Err(reason.clone());
        }
        inner.waiters.push((through, reply));
        let completed = inner.take_completed();
        drop(inner);
        respond(completed, || Ok(()));
        Ok(())
    }

    /// Discards queued compactions, because the state is being replaced.
    pub(crate) fn forget(&self) {
        let mut inner = self.inner.lock();
        inner.waiting.clear();
        inner.is_replaced = true;
        inner.dropped_through = Revision(0);
        let completed = inner.take_completed();
        drop(inner);
        respond(completed, || Ok(()));
    }

    pub(crate) fn close(&self) {
        self.end(&Error::Closed);
    }

    /// Fails all current and future waiters with this reason. The first reason is kept.
    fn end(&self, reason: &Error) {
        let mut inner = self.inner.lock();
        inner.ended.get_or_insert_with(|| reason.clone());
        let waiters = std::mem::take(&mut inner.waiters);
        drop(inner);
        respond(waiters, || Err(reason.clone()));
        self.wake.notify_one();
    }

    /// The compactor thread's main loop. A panic while it changes the state latches the store.
    pub(crate) fn run(&self, core: &Core) {
        let ran = catch_unwind(AssertUnwindSafe(|| self.drop_what_is_due(core)));
        if let Err(panic) = ran {
            let latched = Error::latched_by_panic("compactor", &*panic);
            core.queue.reject(latched.clone());
            self.end(&latched);
        }
    }

    fn drop_what_is_due(&self, core: &Core) {
        while let Some(due) = self.wait() {
            core.pins.wait_until_free(due.through, &*core.clock);
            // Synced watchers must get their events before the history is dropped.
            core.hub.drain(core);
            if remember(core, due) {
                self.retire(core, due);
            }
            self.finish(due.through);
            // A checkpoint of the smaller state may now be due.
            core.queue.nudge();
        }
    }

    /// Drops versions until all are dropped, the state is replaced, or the store closes.
    fn retire(&self, core: &Core, due: PendingCompaction) {
        let mut progress = Retired::new(due.through);
        let (clock, meters) = (&*core.clock, &core.meters);
        let started = clock.monotonic();
        let mut slice = || {
            let begun = clock.monotonic();
            let mut state = core.state.write();
            let locked = clock.monotonic();
            let replaced = state.generation != due.generation;
            let done = replaced || state.change(|state| state.retire(&mut progress, SLICE_CHANGES));
            // Hand the lock to waiting threads; otherwise this thread retakes it before they wake.
            RwLockWriteGuard::unlock_fair(state);
            let ended = clock.monotonic();
            meters.compaction_slice.observe_time(ended.saturating_sub(locked));
            done || self.rest(ended.saturating_sub(begun))
        };
        loop {
            let pin = core.pin.write();
            let done = (0..SLICES).any(|_| slice());
            RwLockWriteGuard::unlock_fair(pin);
            if done {
                break;
            }
        }
        meters.compacted(
            clock.monotonic().saturating_sub(started),
            progress.versions(),
            clock.wall(),
        );
    }

    /// Pauses for as long as the slice took. Returns true when the store closes. A thread that is
    /// rarely busy is rarely interrupted while it holds the lock.
    fn rest(&self, took: Duration) -> bool {
        let mut inner = self.inner.lock();
        if inner.ended.is_none() {
            self.wake.wait_for(&mut inner, took.min(REST_MAX));
        }
        inner.ended.is_some()
    }

    fn finish(&self, through: Revision) {
        let mut inner = self.inner.lock();
        inner.is_dropping = false;
        // Nothing was dropped in a state that replaced the compacted one.
        inner.dropped_through = if inner.is_replaced { Revision(0) } else { through };
        let completed = inner.take_completed();
        drop(inner);
        respond(completed, || Ok(()));
    }

    fn wait(&self) -> Option<PendingCompaction> {
        let mut inner = self.inner.lock();
        loop {
            if inner.ended.is_some() {
                return None;
            }
            if let Some(next) = inner.waiting.pop_front() {
                inner.is_dropping = true;
                inner.is_replaced = false;
                return Some(next);
            }
            self.wake.wait(&mut inner);
        }
    }
}

impl Inner {
    /// Removes and returns the waiters whose compaction is complete.
    fn take_completed(&mut self) -> Vec<(Revision, Reply)> {
        let idle = !self.is_dropping && self.waiting.is_empty();
        let dropped = |through: Revision| idle || through <= self.dropped_through;
        self.waiters.extract_if(.., |(through, _)| dropped(*through)).collect()
    }
}

fn respond(waiters: Vec<(Revision, Reply)>, result: impl Fn() -> Result<(), Error>) {
    for (revision, (mailbox, ticket)) in waiters {
        let result = result().map(|()| Outcome::Compact { revision });
        mailbox.deliver(vec![Completion { ticket, result }]);
    }
}

/// Computes the hash of the revision before its versions are dropped. Returns false if the state
/// was replaced.
fn remember(core: &Core, due: PendingCompaction) -> bool {
    let _pin = core.pin.read();
    let current = core.state.read().generation == due.generation;
    if current {
        core.hashes.remember(core, due.from, due.through);
    }
    current
}

#[cfg(test)]
#[path = "compactor_tests.rs"]
mod tests;
