//! The time that leases run on: it stands still while no client can renew a lease.
//!
//! That is the case until the ports of a starting server are open, while the process is stopped
//! (`SIGSTOP`, a frozen container), and while one write takes long because the disk hangs.
//!
//! The first second of each pause and each write counts. So leases also end on a machine that is
//! always slow.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Clock;

/// How often the thread that ends leases looks at the clock while there are leases. A much longer
/// gap between two looks means that the process was stopped.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The monotonic clock without the time in which no client could renew a lease.
pub(crate) struct LeaseClock {
    clock: Arc<dyn Clock>,
    /// A leaf in the lock order.
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The latest monotonic time that a caller has read.
    latest: Duration,
    /// Monotonic time that does not count.
    excluded: Duration,
    has_started: bool,
    /// The last regular look; `None` while no thread looks regularly.
    looked_at: Option<Duration>,
}

impl LeaseClock {
    /// Creates a clock that is paused until [`LeaseClock::start`].
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, inner: Mutex::default() }
    }

    /// Starts the clock, because clients can now renew leases.
    pub(crate) fn start(&self) {
        self.read(|inner| inner.has_started = true);
    }

    pub(crate) fn now(&self) -> Duration {
        self.read(|_| ())
    }

    /// Reads the clock, for the thread that polls it every [`POLL_INTERVAL`].
    pub(crate) fn look(&self) -> Duration {
        self.read(|inner| inner.looked_at = Some(inner.latest))
    }

    /// Suspends pause detection while the polling thread sleeps without a timeout.
    pub(crate) fn stop_polling(&self) {
        self.inner.lock().looked_at = None;
    }

    /// Renewals had to wait since then. Only [`Clock::pause_min`] of it counts.
    pub(crate) fn exclude_wait(&self, since: Duration) {
        let wait = self.now().saturating_sub(since);
        self.inner.lock().excluded += wait.saturating_sub(self.clock.pause_min());
    }

    fn read(&self, change: impl FnOnce(&mut Inner)) -> Duration {
        // Read without the lock. The value may be older than the one of another thread.
        let now = self.clock.monotonic();
        let mut inner = self.inner.lock();
        let now = now.max(inner.latest);
        let gap = now.saturating_sub(inner.looked_at.unwrap_or(now));
        let pause = gap.saturating_sub(self.clock.pause_min());
        if !inner.has_started {
            // A gap since a look before the start must not be excluded twice.
            (inner.excluded, inner.looked_at) = (now, None);
        } else if !pause.is_zero() {
            inner.excluded += pause;
            inner.looked_at = Some(now);
        }
        inner.latest = now;
        change(&mut inner);
        now.saturating_sub(inner.excluded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ManualClock;

    const SECOND: Duration = Duration::from_secs(1);

    /// Treats a gap of more than a second as a pause of the process, like the system clock.
    struct Pausing(ManualClock);

    impl Clock for Pausing {
        fn monotonic(&self) -> Duration {
            self.0.monotonic()
        }

        fn wall(&self) -> Duration {
            self.0.wall()
        }

        fn pause_min(&self) -> Duration {
            SECOND
        }
    }

    fn clocks() -> (Arc<Pausing>, LeaseClock) {
        let clock = Arc::new(Pausing(ManualClock::new()));
        let leases = LeaseClock::new(Arc::clone(&clock) as _);
        (clock, leases)
    }

    #[test]
    fn time_before_the_start_does_not_count() {
        let (clock, leases) = clocks();
        clock.0.advance(100 * SECOND);
        assert_eq!(leases.look(), Duration::ZERO);
        clock.0.advance(100 * SECOND);
        leases.start();
        clock.0.advance(3 * SECOND);
        assert_eq!(leases.now(), 3 * SECOND);
    }

    #[test]
    fn a_pause_of_the_process_counts_as_a_second_whoever_reads_the_clock_first() {
        let (clock, leases) = clocks();
        leases.start();
        for _ in 0..4 {
            leases.look();
            clock.0.advance(POLL_INTERVAL);
        }
        leases.look();
        clock.0.advance(60 * SECOND);
        assert_eq!(leases.now(), 3 * SECOND);
        assert_eq!(leases.look(), 3 * SECOND);
        leases.stop_polling();
        clock.0.advance(60 * SECOND);
        assert_eq!(leases.look(), 63 * SECOND, "a gap without regular looks counts");
    }

    #[test]
    fn a_write_that_hangs_counts_as_a_second_also_with_a_pause_in_it() {
        let (clock, leases) = clocks();
        leases.start();
        let since = leases.look();
        clock.0.advance(SECOND / 2);
        leases.exclude_wait(since);
        assert_eq!(leases.look(), SECOND / 2);
        let since = leases.now();
        clock.0.advance(60 * SECOND);
        leases.exclude_wait(since);
        assert_eq!(leases.look(), since + SECOND, "the pause");
        let since = leases.now();
        for _ in 0..10 {
            clock.0.advance(POLL_INTERVAL);
            leases.look();
        }
        leases.exclude_wait(since);
        assert_eq!(leases.now(), since + SECOND, "the disk");
    }

    /// The time stood still if every write took more than a second: no lease ended.
    #[test]
    fn time_goes_on_while_all_writes_are_slow() {
        let (clock, leases) = clocks();
        leases.start();
        for _ in 0..10 {
            let since = leases.look();
            for _ in 0..3 {
                clock.0.advance(POLL_INTERVAL);
                leases.look();
            }
            leases.exclude_wait(since);
        }
        assert_eq!(leases.now(), 10 * SECOND);
    }
}
