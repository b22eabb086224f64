//! Pings in both directions: acknowledgements, gRPC's limit on them, and the server's keep-alive.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use crate::frame::{ConnectionError, ErrorCode, PingPayload};
use crate::limits::{KeepAlive, Limits};
use crate::output::Output;

/// With this ping, gRPC for Go estimates the bandwidth-delay product (BDP) to size its windows.
pub const BDP_PING: PingPayload = [2, 4, 16, 16, 9, 14, 7, 7];

/// A client sends a BDP ping with a write of its own whenever it receives data, unless the last is
/// unacknowledged. So the acknowledgement waits for this time, or until the responses since the
/// previous one amount to half of the default window. Only then can the estimate matter.
const BDP_ACK_DELAY: Duration = Duration::from_secs(1);
const BDP_ACK_BYTES: usize = 32 << 10;

const KEEP_ALIVE_PING: PingPayload = *b"is alive";

/// Without an open call, a client has little reason to ping.
const INTERVAL_MIN_WITHOUT_CALLS: Duration = Duration::from_hours(2);
const STRIKES_MAX: u8 = 2;

pub(crate) struct Pings {
    keep_alive: Option<KeepAlive>,
    silent_since: Instant,
    /// When we pinged the silent client.
    pinged_at: Option<Instant>,
    interval_min: Option<Duration>,
    /// The time of the client's last ping, and `response_bytes` then.
    last_ping: Option<(Instant, usize)>,
    strikes: u8,
    bdp_ack_due: Option<Instant>,
    response_bytes_at_bdp_ack: usize,
}

impl Pings {
    pub(crate) fn new(limits: &Limits, now: Instant) -> Self {
        Self {
            keep_alive: limits.keep_alive,
            silent_since: now,
            pinged_at: None,
            interval_min: limits.client_ping_interval_min,
            last_ping: None,
            strikes: 0,
            bdp_ack_due: None,
            response_bytes_at_bdp_ack: 0,
        }
    }

    /// Any bytes from the client show that it is alive.
    pub(crate) fn note_activity(&mut self, now: Instant) {
        (self.silent_since, self.pinged_at) = (now, None);
    }

    pub(crate) fn receive(
        &mut self,
        payload: PingPayload,
        has_calls: bool,
        now: Instant,
        output: &mut Output,
    ) -> Result<(), ConnectionError> {
        self.count_strike(has_calls, now, output.response_bytes())?;
        if payload == BDP_PING && self.bdp_ack_due.is_none() {
            self.bdp_ack_due = Some(now + BDP_ACK_DELAY);
        } else {
            output.ping_ack(payload);
        }
        Ok(())
    }

    /// The rules of etcd's gRPC library: a ping that comes too soon after the last is a strike,
    /// and the third ends the connection. A ping after a response clears them.
    fn count_strike(
        &mut self,
        has_calls: bool,
        now: Instant,
        response_bytes: usize,
    ) -> Result<(), ConnectionError> {
        let Some(interval_min) = self.interval_min else { return Ok(()) };
        let interval_min = if has_calls { interval_min } else { INTERVAL_MIN_WITHOUT_CALLS };
        match self.last_ping.replace((now, response_bytes)) {
            Some((_, earlier_bytes)) if earlier_bytes != response_bytes => self.strikes = 0,
            Some((last, _)) if now < last + interval_min => self.strikes += 1,
            _ => {}
        }
        if self.strikes > STRIKES_MAX {
            return Err(ConnectionError(ErrorCode::EnhanceYourCalm, "too_many_pings"));
        }
        Ok(())
    }

    /// Acknowledges a BDP ping if it is due. Returns when to call it again.
    pub(crate) fn acknowledge_bdp(&mut self, now: Instant, output: &mut Output) -> Option<Instant> {
        let bytes = output.response_bytes().wrapping_sub(self.response_bytes_at_bdp_ack);
        if self.bdp_ack_due? <= now || bytes >= BDP_ACK_BYTES {
            output.ping_ack(BDP_PING);
            (self.bdp_ack_due, self.response_bytes_at_bdp_ack) = (None, output.response_bytes());
        }
        self.bdp_ack_due
    }

    /// Pings a silent client, and fails if it stays silent. Returns when to call it again.
    pub(crate) fn keep_alive(
        &mut self,
        now: Instant,
        output: &mut Output,
    ) -> io::Result<Option<Instant>> {
        let Some(KeepAlive { interval, timeout }) = self.keep_alive else { return Ok(None) };
        if self.pinged_at.is_none() && self.silent_since + interval <= now {
            self.pinged_at = Some(now);
            output.ping(KEEP_ALIVE_PING);
        }
        match self.pinged_at {
            None => Ok(Some(self.silent_since + interval)),
            Some(at) if now < at + timeout => Ok(Some(at + timeout)),
            Some(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the client ignores pings")),
        }
    }
}
