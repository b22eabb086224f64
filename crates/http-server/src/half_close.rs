//! Tells an HTTP/1 client that has left from one that has only closed its sending side.
//!
//! Both look the same to a server. But `printf ... | nc` closes together with its request and still
//! reads, and a client that gives up closes later. Its request must then end at once: it may be a
//! watch, or wait for a lease.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use decube_http2::Timer;
use tokio::time::Instant;

/// How soon after the request its client can close and still expect the response.
const HALF_CLOSE_TIME: Duration = Duration::from_millis(100);

/// How long that response may pause. Only a write shows whether the client has left after all.
const SILENCE_TIME: Duration = Duration::from_secs(5);

/// What the end of the client's input means for one complete request.
#[derive(Default)]
pub struct HalfClose(State);

#[derive(Default)]
enum State {
    #[default]
    Unobserved,
    Possible {
        until: Instant,
    },
    Impossible,
    Happened {
        /// `None` while a write waits for the client.
        silent_since: Option<Instant>,
        timer: Timer,
    },
}

impl HalfClose {
    /// A client that closes after the response has begun has read all it wants.
    pub(crate) fn begin_response(&mut self) {
        if !matches!(self.0, State::Happened { .. }) {
            self.0 = State::Impossible;
        }
    }

    /// Notes the outcome of a write, so that a slow client gets all of a long response.
    pub fn note_write<T>(&mut self, written: &Poll<T>) {
        if let State::Happened { silent_since, .. } = &mut self.0 {
            *silent_since = written.is_ready().then(Instant::now);
        }
    }

    /// Whether the request must be cancelled, given the state of the client's input.
    pub fn is_client_gone(
        &mut self,
        end_of_input: &Poll<io::Result<()>>,
        context: &mut Context<'_>,
    ) -> bool {
        if let State::Unobserved = self.0 {
            self.0 = State::Possible { until: Instant::now() + HALF_CLOSE_TIME };
        }
        let Poll::Ready(Ok(())) = end_of_input else { return end_of_input.is_ready() };
        if matches!(self.0, State::Possible { until } if Instant::now() < until) {
            let silent_since = Some(Instant::now());
            self.0 = State::Happened { silent_since, timer: Timer::default() };
        }
        let State::Happened { silent_since, timer } = &mut self.0 else { return true };
        silent_since.is_some_and(|since| timer.has_passed(since + SILENCE_TIME, context))
    }
}
