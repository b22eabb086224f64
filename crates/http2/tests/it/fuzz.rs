//! Random sessions of a hostile client: runs of frames that are valid, extreme or damaged.
//!
//! The server must not panic, must charge its account for the memory that it holds, and must release
//! all of it. With `TEST_EFFORT`, its CPU time must also be in proportion to the bytes. A failure
//! names its seed, which `TEST_SEED` repeats.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use decube_http2::{Budget, BudgetLimits, Limits, Server};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{sleep, timeout};

use crate::client::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PADDED, PING, PREFACE, SETTINGS, block,
    cancel, field, frame, get, initial_window, post, window_update,
};
use crate::heap::live_bytes;
use crate::served::{Served, limits};

const SESSIONS: u64 = 20;
const RUNS_MAX: usize = 30;
const RUN_BYTES_MAX: usize = 256 << 10;
const SOCKET_BYTES: usize = 16 << 10;

/// Buffers grow by doubling. The rest is the socket, and the state of an idle connection.
const HEAP_BYTES_PER_CHARGED_BYTE: usize = 2;
const UNCHARGED_BYTES_MAX: usize = 160 << 10;

/// One byte can refer to a header, which is then copied twice. Quadratic work takes far longer.
const TIME_PER_BYTE_MAX: Duration =
    Duration::from_nanos(if cfg!(debug_assertions) { 10_000 } else { 1_000 });
const TIME_PER_SESSION_MAX: Duration = Duration::from_millis(10);

/// The client reaches no deadline.
const MOMENT: Duration = Duration::from_millis(1);

/// Generates the bytes of a session from its seed, with `SplitMix64`.
struct Generator {
    state: u64,
    last_stream: u32,
}

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ mixed >> 31) % limit as u64).unwrap()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn byte(&mut self) -> u8 {
        self.below(256).try_into().unwrap()
    }

    fn new_stream(&mut self) -> u32 {
        self.last_stream += 2;
        self.last_stream
    }

    fn recent_stream(&mut self) -> u32 {
        self.last_stream.saturating_sub(2 * self.pick(&[0, 0, 1, 2, 30, 200])).max(1)
    }

    /// Many frames of one sort, sometimes with a damaged byte.
    fn run(&mut self) -> Vec<u8> {
        let (sort, size) = (self.below(14), self.pick(&[0, 1, 100, 1_500, 16_000]));
        let mut bytes = Vec::new();
        for _ in 0..self.pick(&[1, 3, 100, 5_000]) {
            if bytes.len() < RUN_BYTES_MAX {
                bytes.extend(self.frames(sort, size));
            }
        }
        if self.below(20) == 0 {
            let at = self.below(bytes.len());
            bytes[at] = self.byte();
        }
        bytes
    }

    fn frames(&mut self, sort: usize, size: usize) -> Vec<u8> {
        let path =
            self.pick(&["/held", "/echo", "/flood", "/drain", "/short", "/abort", "/refused"]);
        let stream = if sort < 5 { self.new_stream() } else { self.recent_stream() };
        match sort {
            0 => get(stream, path),
            1 => post(stream, path),
            2 => [post(stream, path), cancel(stream)].concat(),
            3 => {
                let references = [block(path), b"\x40\x01a\x01b".to_vec(), vec![0xbe; size]];
                frame(HEADERS, END_HEADERS, stream, &references.concat())
            }
            4 => {
                let more = field("name", &"v".repeat(size.min(100))).repeat(size / 120);
                let more = frame(CONTINUATION, 0, stream, &more).repeat(self.below(4));
                let end = frame(CONTINUATION, END_HEADERS, stream, &[]);
                [frame(HEADERS, 0, stream, &block(path)), more, end].concat()
            }
            5 | 6 => frame(DATA, 0, stream, &vec![0; size]),
            7 => frame(DATA, PADDED | self.pick(&[0, END_STREAM]), stream, &vec![0; size + 1]),
            8 => cancel(stream),
            9 => window_update(self.pick(&[0, stream]), self.pick(&[1, 100, 10_000])),
            10 => initial_window(self.pick(&[0, 1, 65_535, 1 << 20])),
            11 => frame(PING, 0, 0, &[0; 8]),
            12 => frame(SETTINGS, 0, 0, &[0, 1, 0, 0, self.byte(), self.byte()]),
            _ => {
                let payload: Vec<_> = (0..size.min(40)).map(|_| self.byte()).collect();
                frame(self.pick(&[1, 2, 2, 10, 10, 10, 99, 99]), self.byte(), stream, &payload)
            }
        }
    }
}

/// Sends what the server accepts, and reads if it stops. Returns the bytes in both directions.
async fn send(socket: &mut DuplexStream, bytes: &[u8], pieces: usize, reads: bool) -> usize {
    let (mut moved_bytes, mut room) = (0, vec![0; SOCKET_BYTES]);
    for piece in bytes.chunks(bytes.len().div_ceil(pieces)) {
        let mut rest = piece;
        while !rest.is_empty() {
            if reads && let Ok(Ok(read)) = timeout(MOMENT, socket.read(&mut room)).await {
                moved_bytes += read;
            }
            match timeout(MOMENT, socket.write(rest)).await {
                Ok(Ok(written)) => (rest, moved_bytes) = (&rest[written..], moved_bytes + written),
                Err(_) if reads => {}
                Ok(Err(_)) | Err(_) => return moved_bytes,
            }
        }
    }
    moved_bytes
}

/// Returns the bytes that were exchanged, and the largest charge.
async fn check_session(seed: u64) -> (usize, usize) {
    let limits = Limits { streams_max: 250, connection_window_bytes: 8 << 20, ..limits() };
    let (server, budget) = (Arc::new(Server::new(limits)), Budget::new(BudgetLimits::default()));
    let before = live_bytes();
    let heap_bytes = || usize::try_from(live_bytes() - before).unwrap_or(0);
    let account = budget.open(Ipv4Addr::LOCALHOST.into());
    let (session, mut socket) = Served::start_for(account, server, SOCKET_BYTES);
    let hello = [PREFACE.to_vec(), frame(SETTINGS, 0, 0, &[]), post(1, "/held")].concat();
    socket.write_all(&hello).await.unwrap();
    let mut generator = Generator { state: seed, last_stream: 1 };
    let (mut moved_bytes, mut charged_max) = (0, 0);
    for _ in 0..RUNS_MAX {
        let (pieces, reads) = (generator.pick(&[1, 7, 60]), generator.below(5) > 0);
        moved_bytes += send(&mut socket, &generator.run(), pieces, reads).await;
        sleep(MOMENT).await;
        let (held, charged) = (heap_bytes(), budget.usage()[0].1.bytes);
        let allowed = HEAP_BYTES_PER_CHARGED_BYTE * charged + UNCHARGED_BYTES_MAX;
        assert!(held <= allowed, "seed {seed}: {held} bytes are held, and {charged} charged");
        charged_max = charged_max.max(charged);
        if session.task.is_finished() {
            break;
        }
    }
    drop(socket);
    assert!(session.task.await.is_ok(), "seed {seed}: the server panics");
    assert_eq!(budget.usage()[0].1.bytes, 0, "seed {seed}");
    assert!(heap_bytes() < 16 << 10, "seed {seed}: {} bytes remain", heap_bytes());
    (moved_bytes, charged_max)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn random_sessions_take_only_the_time_and_memory_that_they_pay_for() {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let effort = variable("TEST_EFFORT").unwrap_or(1);
    let seeds =
        variable("TEST_SEED").map_or(0..SESSIONS * effort.pow(2).min(100), |seed| seed..seed + 1);
    let mut charged_max = 0;
    for seed in seeds.clone() {
        let began = cpu_time();
        let (moved_bytes, charged) = check_session(seed).await;
        charged_max = charged_max.max(charged);
        let time = cpu_time().saturating_sub(began);
        let allowed = TIME_PER_SESSION_MAX + TIME_PER_BYTE_MAX * moved_bytes.try_into().unwrap();
        assert!(effort == 1 || time <= allowed, "seed {seed}: {time:?} for {moved_bytes} bytes");
    }
    assert!(seeds.count() == 1 || charged_max > 256 << 10, "the sessions end too early");
}
