//! The thread that waits for leases to expire.
//!
//! It keeps one deadline for each live lease. A renewal does not update it; the thread looks up the
//! current deadline when the old one has passed. The writer checks the lease again before it ends
//! it, so a renewal that was queued earlier wins.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::clock::POLL_INTERVAL;
use crate::store::Core;
use crate::types::LeaseId;
use crate::writer::{Queued, Work};

/// Expiries that may wait for the writer. The limit prevents thousands of expiring leases from
/// delaying other writes.
const IN_FLIGHT_MAX: usize = 256;

/// The lease deadlines, and the wake-up signal of the expiry thread.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    inner: Mutex<Inner>,
    wake: Condvar,
}

#[derive(Debug, Default)]
struct Inner {
    deadlines: Deadlines,
    in_flight: usize,
    closed: bool,
}

/// At most one deadline for each lease, the earliest first.
#[derive(Debug, Default)]
struct Deadlines {
    in_order: BTreeSet<(Duration, LeaseId)>,
    of_lease: HashMap<LeaseId, Duration>,
}

impl Deadlines {
    fn first(&self) -> Option<Duration> {
        self.in_order.first().map(|(deadline, _)| *deadline)
    }

    fn set(&mut self, id: LeaseId, deadline: Duration) {
        self.remove(id);
        self.of_lease.insert(id, deadline);
        self.in_order.insert((deadline, id));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(deadline) = self.of_lease.remove(&id) {
            self.in_order.remove(&(deadline, id));
        }
    }

    /// Removes the first deadline if it has passed.
    fn take_due(&mut self, now: Duration) -> Option<LeaseId> {
        let (_, id) = *self.in_order.first().filter(|(deadline, _)| *deadline <= now)?;
        self.remove(id);
        Some(id)
    }
}

impl Expiry {
    /// Adds a new lease.
    pub(crate) fn watch(&self, id: LeaseId, deadline: Duration) {
        let mut inner = self.inner.lock();
        let earliest = inner.deadlines.first().is_none_or(|first| deadline < first);
        inner.deadlines.set(id, deadline);
        drop(inner);
        if earliest {
            self.wake.notify_one();
        }
    }

    /// Removes a lease that ended before its deadline.
    pub(crate) fn forget(&self, id: LeaseId) {
        self.inner.lock().deadlines.remove(id);
    }

    /// Completes an expiry; `renewed` is the lease's new deadline if it has one. A deadline that
    /// was added in the meantime is newer: it belongs to a new lease with the same id, or to
    /// another state.
    pub(crate) fn done(&self, id: LeaseId, renewed: Option<Duration>) {
        let mut inner = self.inner.lock();
        inner.in_flight = inner.in_flight.saturating_sub(1);
        if let Some(deadline) = renewed
            && !inner.deadlines.of_lease.contains_key(&id)
        {
            inner.deadlines.set(id, deadline);
        }
        let wake = inner.in_flight == 0 || renewed.is_some();
        drop(inner);
        if wake {
            self.wake.notify_one();
        }
    }

    pub(crate) fn clear(&self) {
        self.inner.lock().deadlines = Deadlines::default();
    }

    /// Wakes the thread after the time was moved by hand.
    pub(crate) fn recheck(&self) {
        let _inner = self.inner.lock();
        self.wake.notify_one();
    }

    pub(crate) fn close(&self) {
        self.inner.lock().closed = true;
        self.wake.notify_one();
    }

    /// The main loop of the expiry thread.
    pub(crate) fn run(&self, core: &Core) {
        while let Some((now, due)) = self.wait_until_due(core) {
            let mut over = Vec::new();
            for id in due {
                let deadline = core.state.read().leases.live(id).map(|lease| lease.deadline);
                match deadline {
                    Some(deadline) if deadline <= now => over.push((deadline, id)),
                    renewed => self.done(id, renewed),
                }
            }
            // Renewed leases come with their old deadlines.
            over.sort_unstable();
            for (_, id) in over {
                if core.queue.put(Queued { work: Work::Expire(id), reply: None }).is_err() {
                    return;
                }
            }
        }
    }

    /// Waits until a deadline has passed and takes all such leases, within the limit, with the time
    /// of that look. `None` when the store closes.
    fn wait_until_due(&self, core: &Core) -> Option<(Duration, Vec<LeaseId>)> {
        let mut inner = self.inner.lock();
        loop {
            if inner.closed {
                return None;
            }
            let now = core.lease_clock.look();
            let mut due = Vec::new();
            let room = |inner: &Inner| inner.in_flight < IN_FLIGHT_MAX;
            while room(&inner)
                && let Some(id) = inner.deadlines.take_due(now)
            {
                inner.in_flight += 1;
                due.push(id);
            }
            if !due.is_empty() {
                return Some((now, due));
            }
            if let Some(deadline) = inner.deadlines.first() {
                // Without room, the end of an expiry wakes the thread.
                let left = if room(&inner) { deadline.saturating_sub(now) } else { POLL_INTERVAL };
                self.wake.wait_for(&mut inner, left.min(POLL_INTERVAL));
            } else {
                core.lease_clock.stop_polling();
                self.wake.wait(&mut inner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, OnceLock, Weak};

    use super::*;
    use crate::clock::{Clock, ManualClock};
    use crate::format::StoreIds;
    use crate::options::{Options, Storage};
    use crate::state::State;
    use crate::types::Command;
    use crate::writer::Writer;

    #[test]
    fn nothing_is_kept_of_leases_that_ended_before_their_time() {
        let options = Options::new(Storage::Memory);
        let core = Arc::new(Core::new(State::new(), StoreIds::random(), 1, &options));
        let id = LeaseId(7);
        for _ in 0..3 {
            let grant = Work::Command(Command::LeaseGrant { id, ttl_s: 100 }, None);
            let revoke = Work::Command(Command::LeaseRevoke { id }, None);
            // The expiry of a lease that was renewed just before.
            for work in [grant, Work::Expire(id), revoke] {
                core.queue.put(Queued { work, reply: None }).unwrap();
            }
        }
        core.reject_all();
        Writer::new(Arc::clone(&core), None, &options).run();
        let inner = core.expiry.inner.lock();
        assert!(core.leases().is_empty());
        assert_eq!(inner.deadlines.in_order.len(), 0);
        assert_eq!(inner.deadlines.of_lease.len(), 0);
    }

    /// The lease ended after its old deadline was taken, and its id was granted again.
    #[test]
    fn a_deadline_added_during_an_expiry_stays() {
        let (id, seconds) = (LeaseId(7), Duration::from_secs);
        let expiry = Expiry::default();
        expiry.watch(id, seconds(100));
        assert_eq!(expiry.inner.lock().deadlines.take_due(seconds(100)), Some(id));
        expiry.watch(id, seconds(110));
        expiry.done(id, Some(seconds(150)));
        assert_eq!(expiry.inner.lock().deadlines.first(), Some(seconds(110)));
    }

    /// Ten seconds pass in each group of writes, as with a disk that hangs. The thread that ends
    /// leases looks at the clock all the time.
    #[derive(Default)]
    struct HangingDisk {
        clock: ManualClock,
        core: OnceLock<Weak<Core>>,
    }

    impl Clock for HangingDisk {
        fn monotonic(&self) -> Duration {
            self.clock.monotonic()
        }

        fn wall(&self) -> Duration {
            if let Some(core) = self.core.get().and_then(Weak::upgrade) {
                for _ in 0..20 {
                    self.clock.advance(POLL_INTERVAL);
                    core.lease_clock.look();
                }
            }
            self.clock.wall()
        }

        fn pause_min(&self) -> Duration {
            Duration::from_secs(1)
        }
    }

    #[test]
    fn a_lease_does_not_end_during_a_write_that_hangs() {
        let disk = Arc::new(HangingDisk::default());
        let mut options = Options::new(Storage::Memory);
        options.clock = Arc::clone(&disk) as _;
        options.batch_commands_max = 1;
        let core = Arc::new(Core::new(State::new(), StoreIds::random(), 1, &options));
        core.lease_clock.start();
        disk.core.set(Arc::downgrade(&core)).expect("it is set once");
        let id = LeaseId(7);
        let grant = Work::Command(Command::LeaseGrant { id, ttl_s: 5 }, None);
        for work in [grant, Work::Expire(id)] {
            core.queue.put(Queued { work, reply: None }).unwrap();
        }
        core.reject_all();
        Writer::new(Arc::clone(&core), None, &options).run();
        assert_eq!(core.leases(), [id]);
    }
}
