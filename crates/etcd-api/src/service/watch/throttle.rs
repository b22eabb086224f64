//! Limits the message rate of a stream.
//!
//! A message costs the client and the server several times as much as an additional event in a
//! message. New events of a watcher join its waiting ones ([`decube_engine::WatchStream::take`]),
//! so a stream that pauses sends fewer, larger messages. Streams with few watchers hardly pause,
//! because only messages count, not events.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// On average, a stream sends at most one message in this time.
const MESSAGE_INTERVAL: Duration = Duration::from_micros(200);

/// Messages of this total time may be sent before a pause.
const BURST: Duration = Duration::from_millis(10);

/// The longest pause, after any number of messages.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The rate limit of one watch stream.
#[derive(Default)]
pub(super) struct Throttle {
    /// When all sent messages would have been sent at the average rate.
    caught_up_at: Option<Instant>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Throttle {
    /// Ready unless the stream pauses.
    pub(super) fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(pause) = &mut self.pause else { return Poll::Ready(()) };
        let ready = pause.as_mut().poll(context);
        if ready.is_ready() {
            self.pause = None;
        }
        ready
    }

    /// Counts messages before they are sent; the stream pauses afterwards if there are too many.
    pub(super) fn count_sent(&mut self, messages: usize) {
        let messages = u32::try_from(messages).unwrap_or(u32::MAX);
        let now = Instant::now();
        let begun = self.caught_up_at.map_or(now, |caught_up_at| caught_up_at.max(now));
        let caught_up_at = (begun + MESSAGE_INTERVAL * messages).min(now + BURST + PAUSE_MAX);
        self.caught_up_at = Some(caught_up_at);
        if caught_up_at > now + BURST {
            self.pause = Some(Box::pin(sleep_until(caught_up_at - BURST)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    /// The pause after this number of messages.
    async fn pause_after(throttle: &mut Throttle, messages: usize) -> Duration {
        let begun = Instant::now();
        throttle.count_sent(messages);
        poll_fn(|context| throttle.poll_ready(context)).await;
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_messages_are_not_delayed() {
        let mut throttle = Throttle::default();
        for _ in 0..1_000 {
            assert_eq!(pause_after(&mut throttle, 1).await, Duration::ZERO);
            tokio::time::sleep(Duration::from_micros(250)).await;
        }
        assert_eq!(pause_after(&mut throttle, 40).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_after_many_messages_depends_on_their_number() {
        let mut throttle = Throttle::default();
        assert_eq!(pause_after(&mut throttle, 60).await, Duration::from_millis(2));
        assert_eq!(pause_after(&mut throttle, 20).await, Duration::from_millis(4));
        tokio::time::sleep(BURST).await;
        assert_eq!(pause_after(&mut throttle, 50).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_has_a_limit() {
        let mut throttle = Throttle::default();
        for _ in 0..3 {
            assert_eq!(pause_after(&mut throttle, 10_000).await, PAUSE_MAX);
        }
        tokio::time::sleep(BURST).await;
        assert_eq!(pause_after(&mut throttle, 1).await, Duration::ZERO);
    }
}
