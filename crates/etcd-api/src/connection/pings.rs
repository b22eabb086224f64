//! Limits pings: a client that pings too often gets `too_many_pings` and is disconnected.
//!
//! The rules are those of etcd's gRPC library. A ping counts as a strike if it comes sooner after
//! the last one than the minimum interval, or than two hours while the client has no open call. A
//! ping after the server sent headers or data of a call is not a strike and clears earlier ones,
//! because clients measure the connection with such pings. The third strike ends the connection.
//!
//! Pings and responses are counted in the socket's data, calls where they are served. HTTP/1.1
//! connections are not checked.

use std::time::Duration;

use decube_http2_frames::PREFACE;
use decube_http2_frames::frames::{ACK, DATA, FrameHead, FrameScanner, GOAWAY, HEADERS, PING};
use tokio::time::Instant;

use super::calls::OpenCalls;

/// Without an open call, a client has little reason to ping.
const INTERVAL_MIN_WITHOUT_CALLS: Duration = Duration::from_secs(2 * 60 * 60);

const STRIKES_MAX: u8 = 2;

const ENHANCE_YOUR_CALM: u32 = 0xb;
const TOO_MANY_PINGS: &[u8] = b"too_many_pings";

/// The clones of [`OpenCalls`] that are not calls: the one from which calls are cloned, and the one
/// here.
const CONNECTION_CLONES: usize = 2;

/// The state of a client's first bytes.
enum Preface {
    /// This many bytes of the preface have arrived.
    Partial(usize),
    Complete,
    Other,
}

/// Enforces the keepalive ping policy on one connection.
pub(super) struct PingWatch {
    preface: Preface,
    received: FrameScanner,
    sent: FrameScanner,
    calls: OpenCalls,
    /// A call began in received bytes that the HTTP server may not have processed yet.
    call_arrived: bool,
    last_stream: u32,
    strikes: Strikes,
}

impl PingWatch {
    pub(super) fn new(calls: OpenCalls, interval_min: Duration) -> Self {
        Self {
            preface: Preface::Partial(0),
            received: FrameScanner::default(),
            sent: FrameScanner::default(),
            calls,
            call_arrived: false,
            last_stream: 0,
            strikes: Strikes { interval_min, last_ping: None, has_sent_data: false, count: 0 },
        }
    }

    /// Whether the client's protocol is known.
    pub(super) fn is_protocol_known(&self) -> bool {
        !matches!(self.preface, Preface::Partial(_))
    }

    /// Whether the client may use HTTP/2.
    pub(super) fn may_be_http2(&self) -> bool {
        !matches!(self.preface, Preface::Other)
    }

    /// Whether a call is open.
    pub(super) fn has_calls(&self) -> bool {
        self.calls.has_more_clones_than(CONNECTION_CLONES)
    }

    /// Checks data from the client; false: it has pinged too often.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> bool {
        let bytes = self.after_preface(bytes);
        let Self { received, calls, call_arrived, last_stream, strikes, .. } = self;
        received.scan(bytes, |head| match head.kind {
            HEADERS if head.stream > *last_stream => {
                *last_stream = head.stream;
                *call_arrived = true;
            }
            PING if head.flags & ACK == 0 => {
                strikes.ping(
                    Instant::now(),
                    *call_arrived || calls.has_more_clones_than(CONNECTION_CLONES),
                );
            }
            _ => {}
        });
        self.strikes.count <= STRIKES_MAX
    }

    /// All received data has been processed.
    pub(super) fn mark_processed(&mut self) {
        self.call_arrived = false;
    }

    /// Checks data that the server sends.
    pub(super) fn send(&mut self, bytes: &[u8]) {
        if matches!(self.preface, Preface::Complete) {
            let Self { sent, strikes, .. } = self;
            sent.scan(bytes, |head| strikes.has_sent_data |= matches!(head.kind, DATA | HEADERS));
        }
    }

    /// The GOAWAY for a client that pinged too often; `None` if the server is sending another
    /// frame.
    pub(super) fn goaway(&self) -> Option<Vec<u8>> {
        if self.strikes.count <= STRIKES_MAX || !self.sent.at_boundary() {
            return None;
        }
        let payload =
            [&self.last_stream.to_be_bytes()[..], &ENHANCE_YOUR_CALM.to_be_bytes(), TOO_MANY_PINGS]
                .concat();
        let payload_bytes = u32::try_from(payload.len()).ok()?;
        let head = FrameHead { payload_bytes, kind: GOAWAY, flags: 0, stream: 0 };
        Some([&head.encode()[..], &payload].concat())
    }

    /// Returns the bytes after the preface; none for another protocol.
    fn after_preface<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let matched = match self.preface {
            Preface::Complete => return bytes,
            Preface::Other => return &[],
            Preface::Partial(matched) => matched,
        };
        let expected = PREFACE.get(matched..).unwrap_or_default();
        let (start, rest) = bytes.split_at(bytes.len().min(expected.len()));
        self.preface = if !expected.starts_with(start) {
            Preface::Other
        } else if start.len() == expected.len() {
            Preface::Complete
        } else {
            Preface::Partial(matched + start.len())
        };
        rest
    }
}

/// Counts pings that came too soon.
struct Strikes {
    interval_min: Duration,
    last_ping: Option<Instant>,
    /// The server sent headers or data since the last ping.
    has_sent_data: bool,
    count: u8,
}

impl Strikes {
    fn ping(&mut self, now: Instant, has_calls: bool) {
        let last = self.last_ping.replace(now);
        if std::mem::take(&mut self.has_sent_data) {
            self.count = 0;
            return;
        }
        let interval_min = if has_calls { self.interval_min } else { INTERVAL_MIN_WITHOUT_CALLS };
        if last.is_some_and(|last| now < last + interval_min) {
            self.count = self.count.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(5);
    const PING_FRAME: &[u8] = b"\0\0\x08\x06\0\0\0\0\0abcdefgh";
    const PING_ACK: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0abcdefgh";
    const CALL: &[u8] = b"\0\0\x01\x01\x04\0\0\0\x01x";
    const RESPONSE: &[u8] = b"\0\0\x01\0\x01\0\0\0\x01x";

    /// A connection after its preface, and the source of its calls.
    fn after_preface() -> (PingWatch, OpenCalls) {
        let calls = OpenCalls::default();
        let mut watch = PingWatch::new(calls.clone(), INTERVAL);
        assert!(watch.receive(PREFACE));
        (watch, calls)
    }

    #[tokio::test(start_paused = true)]
    async fn the_third_early_ping_gets_a_goaway() {
        let (mut watch, calls) = after_preface();
        let call = calls.clone();
        assert!(watch.receive(&[CALL, PING_FRAME, PING_FRAME, PING_FRAME].concat()));
        assert_eq!(watch.goaway(), None);
        assert!(!watch.receive(PING_FRAME));
        let goaway = b"\0\0\x16\x07\0\0\0\0\0\0\0\0\x01\0\0\0\x0btoo_many_pings";
        assert_eq!(watch.goaway().as_deref(), Some(&goaway[..]));
        drop(call);
    }

    #[tokio::test(start_paused = true)]
    async fn pings_at_the_minimum_interval_are_allowed_during_a_call() {
        let (mut watch, calls) = after_preface();
        let call = calls.clone();
        for _ in 0..20 {
            tokio::time::advance(INTERVAL).await;
            assert!(watch.receive(PING_FRAME));
        }
        drop(call);
        assert!(watch.receive(PING_FRAME));
        tokio::time::advance(INTERVAL).await;
        assert!(watch.receive(PING_FRAME));
        tokio::time::advance(INTERVAL).await;
        assert!(!watch.receive(PING_FRAME), "without a call the interval is two hours");
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_counts_before_the_server_has_processed_it() {
        let (mut watch, _calls) = after_preface();
        assert!(watch.receive(&[PING_FRAME, CALL].concat()));
        for _ in 0..9 {
            tokio::time::advance(INTERVAL).await;
            assert!(watch.receive(PING_FRAME));
        }
        watch.mark_processed();
        for allowed in [true, true, false] {
            tokio::time::advance(INTERVAL).await;
            assert_eq!(watch.receive(PING_FRAME), allowed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_clears_the_strikes() {
        let (mut watch, _calls) = after_preface();
        for _ in 0..20 {
            assert!(watch.receive(&[PING_FRAME, PING_FRAME].concat()));
            watch.send(RESPONSE);
        }
        watch.send(PING_ACK);
        assert!(watch.receive(&[PING_FRAME, PING_FRAME, PING_FRAME].concat()));
        assert!(!watch.receive(PING_FRAME), "an answer to a ping does not clear strikes");
    }

    #[tokio::test(start_paused = true)]
    async fn responses_to_our_own_pings_are_not_counted() {
        let (mut watch, _calls) = after_preface();
        for _ in 0..20 {
            assert!(watch.receive(PING_ACK));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_goaway_waits_for_the_end_of_another_frame() {
        let (mut watch, _calls) = after_preface();
        assert!(!watch.receive(&PING_FRAME.repeat(4)));
        let (start, rest) = RESPONSE.split_at(9);
        watch.send(start);
        assert_eq!(watch.goaway(), None);
        watch.send(rest);
        assert!(watch.goaway().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn the_preface_is_found_in_parts_and_other_protocols_are_not_checked() {
        for cut in 0..PREFACE.len() {
            let mut watch = PingWatch::new(OpenCalls::default(), INTERVAL);
            let (start, rest) = PREFACE.split_at(cut);
            assert!(watch.receive(start));
            assert!(watch.receive(rest));
            assert!(!watch.receive(&PING_FRAME.repeat(4)), "cut at {cut}");
        }
        let mut watch = PingWatch::new(OpenCalls::default(), INTERVAL);
        assert!(watch.receive(b"PRINT / HTTP/1.1\r\n"));
        assert!(watch.receive(&PING_FRAME.repeat(4)));
    }
}
