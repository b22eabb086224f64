//! Retry limits.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Error;

const DELAY_FIRST: Duration = Duration::from_millis(2);
const DELAY_MAX: Duration = Duration::from_millis(200);

/// The retries of one operation, with backoff until its deadline.
pub(super) struct Attempts {
    ends: Instant,
    delay: Duration,
}

impl Attempts {
    pub(super) fn within(time: Duration) -> Self {
        Self { ends: Instant::now() + time, delay: DELAY_FIRST }
    }

    /// The time that remains for a call.
    pub(super) fn left(&self) -> Duration {
        self.ends.saturating_duration_since(Instant::now())
    }

    /// Waits before the next attempt; fails if no time is left for one.
    pub(super) async fn pause(&mut self, reason: impl Display) -> Result<(), Error> {
        if self.left() <= self.delay {
            return Err(Error::Unavailable { reason: reason.to_string().into() });
        }
        sleep(self.delay).await;
        self.delay = (self.delay * 2).min(DELAY_MAX);
        Ok(())
    }
}
