//! Time is passed in by the caller: the engine has no clock of its own.

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;

/// The two clocks that the store needs.
pub trait Clock: Send + Sync + 'static {
    /// Time since an arbitrary origin; never goes back. Leases use it.
    fn monotonic(&self) -> Duration;
    /// Time since the Unix epoch; may jump. It is written to the log, so that a log can be replayed
    /// up to a point in time.
    fn wall(&self) -> Duration;
    /// If a thread reads the clock several times a second and finds a longer gap than this, the
    /// whole process was stopped, and only this much of the gap counts for leases. A clock that is
    /// moved by hand has no such gap.
    fn pause_min(&self) -> Duration {
        Duration::MAX
    }
    /// Registers a function that is called when the time was moved by hand, so that waiting threads
    /// check it again. A clock that runs by itself ignores it.
    fn on_move(&self, recheck: Box<dyn Fn() + Send + Sync>) {
        drop(recheck);
    }
}

/// The machine's clocks.
#[derive(Debug)]
pub struct SystemClock {
    start: std::time::Instant,
}

impl SystemClock {
    /// Starts its monotonic time at zero.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "the one place that reads the machine's clock")]
    pub fn new() -> Self {
        Self { start: std::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    #[expect(clippy::disallowed_methods, reason = "the one place that reads the machine's clock")]
    fn wall(&self) -> Duration {
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default()
    }

    fn pause_min(&self) -> Duration {
        Duration::from_secs(1)
    }
}

/// A clock for tests. It moves only when a test moves it.
#[derive(Default)]
pub struct ManualClock {
    now: Mutex<Duration>,
    jump: Mutex<Duration>,
    moved: Mutex<Vec<Box<dyn Fn() + Send + Sync>>>,
}

impl ManualClock {
    /// Starts both times at zero.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Advances both times.
    pub fn advance(&self, by: Duration) {
        *self.now.lock() += by;
        self.moved.lock().iter().for_each(|recheck| recheck());
    }

    /// Advances only the wall time, as an operator does who sets the clock.
    pub fn jump_wall(&self, by: Duration) {
        *self.jump.lock() += by;
    }
}

impl Clock for ManualClock {
    fn monotonic(&self) -> Duration {
        *self.now.lock()
    }

    fn wall(&self) -> Duration {
        *self.now.lock() + *self.jump.lock()
    }

    fn on_move(&self, recheck: Box<dyn Fn() + Send + Sync>) {
        self.moved.lock().push(recheck);
    }
}

impl fmt::Debug for ManualClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManualClock").field("now", &self.monotonic()).finish_non_exhaustive()
    }
}
