//! Sharing the disk with the log's own writes.

use std::fmt;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::clock::Clock;

/// The longest pause. If a disk needs longer for one piece, longer pauses do not help.
const REST_MAX: Duration = Duration::from_millis(100);

/// Whether background IO is throttled in favour of foreground IO.
#[derive(Clone)]
pub(crate) enum Throttle {
    /// A caller waits: write large pieces without pauses.
    Off,
    /// Nothing waits for this work: write small pieces and pause half of the time, so that syncs of
    /// the log are delayed only briefly.
    On(Arc<dyn Clock>),
}

impl Throttle {
    /// Bytes written or read at once.
    pub(crate) fn piece_bytes(&self) -> usize {
        match self {
            Self::Off => 2 << 20,
            Self::On(_) => 256 << 10,
        }
    }

    /// The buffer for one piece, including the block that completes it. A larger piece is copied.
    pub(crate) fn piece_room(&self) -> usize {
        self.piece_bytes() + (1 << 20)
    }

    pub(crate) fn is_on(&self) -> bool {
        matches!(self, Self::On(_))
    }

    /// Returns the start of an IO operation, for [`Throttle::rest`].
    pub(crate) fn begin(&self) -> Duration {
        match self {
            Self::Off => Duration::ZERO,
            Self::On(clock) => clock.monotonic(),
        }
    }

    /// Sleeps for as long as the operation took.
    pub(crate) fn rest(&self, begun: Duration) {
        if let Self::On(clock) = self {
            thread::park_timeout(clock.monotonic().saturating_sub(begun).min(REST_MAX));
        }
    }
}

impl fmt::Debug for Throttle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "Off",
            Self::On(_) => "On",
        })
    }
}
