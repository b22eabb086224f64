//! The graceful end of a connection (RFC 9113, section 6.8), on request or when it is idle.

use std::time::Duration;

use tokio::time::Instant;

use crate::frame::{ErrorCode, PingPayload, STREAM_ID_MAX, StreamId};
use crate::limits::Limits;
use crate::output::Output;

/// After a GOAWAY, how long a connection without streams waits for requests that are on their way.
const GOAWAY_TIME: Duration = Duration::from_millis(250);
const GOAWAY_PING: PingPayload = *b"shutdown";

/// The kernel can hold megabytes of responses, which a client loses if it sends a window update to
/// a closed socket. So it must acknowledge a ping after them, unless they are too small to need an
/// update, or this time has passed.
const DELIVERY_TIME: Duration = Duration::from_secs(20);
const DELIVERY_PING: PingPayload = *b"received";
const UNCONFIRMED_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The client is told to stop. Its requests are served until it acknowledges a ping.
    Announced,
    /// The client knows which was its last accepted request.
    Draining,
    /// All responses are sent, but the client may not have read them.
    Delivering {
        until: Instant,
    },
    Complete,
}

pub(crate) struct Shutdown {
    phase: Phase,
    last_accepted: StreamId,
    /// Since when the connection has no streams in this phase.
    idle_since: Option<Instant>,
    last_response_at: Option<Instant>,
    first_request_timeout: Option<Duration>,
    idle_timeout: Option<Duration>,
}

impl Shutdown {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            phase: Phase::Open,
            last_accepted: 0,
            idle_since: None,
            last_response_at: None,
            first_request_timeout: limits.first_request_timeout,
            idle_timeout: limits.idle_timeout,
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.phase != Phase::Open
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.phase == Phase::Complete
    }

    pub(crate) fn last_accepted(&self) -> StreamId {
        self.last_accepted
    }

    /// Whether a new stream is still served.
    pub(crate) fn accept(&mut self, stream: StreamId) -> bool {
        let is_accepted = matches!(self.phase, Phase::Open | Phase::Announced);
        if is_accepted {
            (self.last_accepted, self.idle_since) = (stream, None);
        }
        is_accepted
    }

    pub(crate) fn note_response(&mut self, now: Instant) {
        self.last_response_at = Some(now);
    }

    /// Announces the end, unless that has happened.
    pub(crate) fn begin(&mut self, output: &mut Output) {
        if !self.has_begun() {
            (self.phase, self.idle_since) = (Phase::Announced, None);
            output.goaway(STREAM_ID_MAX, ErrorCode::NoError, "");
            output.ping(GOAWAY_PING);
        }
    }

    pub(crate) fn receive_ping_ack(&mut self, payload: PingPayload, output: &mut Output) {
        match (self.phase, payload) {
            (Phase::Announced, GOAWAY_PING) => self.stop_accepting(output),
            (Phase::Delivering { .. }, DELIVERY_PING) => self.phase = Phase::Complete,
            _ => {}
        }
    }

    /// Takes the steps that are due for a connection without streams. Returns the next deadline.
    pub(crate) fn advance_while_idle(
        &mut self,
        now: Instant,
        output: &mut Output,
    ) -> Option<Instant> {
        loop {
            let idle_since = *self.idle_since.get_or_insert(now);
            let deadline = match self.phase {
                Phase::Open if self.last_accepted == 0 => idle_since + self.first_request_timeout?,
                Phase::Open => idle_since + self.idle_timeout?,
                Phase::Announced => idle_since + GOAWAY_TIME,
                Phase::Draining => now,
                Phase::Delivering { until } => until,
                Phase::Complete => return None,
            };
            if now < deadline {
                return Some(deadline);
            }
            match self.phase {
                Phase::Open => self.begin(output),
                Phase::Announced => self.stop_accepting(output),
                Phase::Draining => self.confirm_delivery(now, output),
                Phase::Delivering { .. } | Phase::Complete => self.phase = Phase::Complete,
            }
        }
    }

    fn stop_accepting(&mut self, output: &mut Output) {
        self.phase = Phase::Draining;
        output.goaway(self.last_accepted, ErrorCode::NoError, "");
    }

    fn confirm_delivery(&mut self, now: Instant, output: &mut Output) {
        self.phase = match self.last_response_at.map(|at| at + DELIVERY_TIME) {
            Some(until) if now < until && output.response_bytes() > UNCONFIRMED_BYTES_MAX => {
                output.ping(DELIVERY_PING);
                Phase::Delivering { until }
            }
            _ => Phase::Complete,
        };
    }
}
