//! Latencies of the store's reads and commands.

use std::time::Duration;

use decube_engine::{CommandKind, Histogram, Observed};
use tokio::time::Instant;

use super::Counter;

/// Reads above this time count as slow, like writes.
const SLOW: Duration = Duration::from_millis(100);

/// The timed operations, with etcd's names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestKind {
    Range,
    ReadonlyTxn,
    Command(CommandKind),
}

impl RequestKind {
    fn index(self) -> usize {
        match self {
            Self::Range => 0,
            Self::ReadonlyTxn => 1,
            Self::Command(kind) => 2 + kind as usize,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Range => "Range",
            Self::ReadonlyTxn => "ReadonlyTxn",
            Self::Command(kind) => kind.name(),
        }
    }

    fn all() -> impl Iterator<Item = Self> {
        let commands = CommandKind::ALL.into_iter().map(Self::Command);
        [Self::Range, Self::ReadonlyTxn].into_iter().chain(commands)
    }
}

pub(crate) struct RequestTimes {
    /// Latencies until the response, of failed and of successful requests.
    requests: [[Histogram<14>; 2]; 2 + CommandKind::ALL.len()],
    ranges: [Histogram<20>; 2],
    pub(crate) slow_reads: Counter,
    /// Latencies of `Hash` and `HashKV`.
    pub(crate) hash: Histogram<15>,
    pub(crate) hash_kv: Histogram<15>,
}

impl Default for RequestTimes {
    fn default() -> Self {
        let request = || Histogram::of_times(Duration::from_millis(1));
        let range = || Histogram::of_times(Duration::from_micros(100));
        let hash = || Histogram::of_times(Duration::from_millis(10));
        Self {
            requests: std::array::from_fn(|_| [request(), request()]),
            ranges: [range(), range()],
            slow_reads: Counter::default(),
            hash: hash(),
            hash_kv: hash(),
        }
    }
}

impl RequestTimes {
    /// Records a finished request.
    pub(crate) fn completed(&self, kind: RequestKind, begun: Instant, succeeded: bool) {
        let took = begun.elapsed();
        let outcome = usize::from(succeeded);
        if let Some(times) = self.requests.get(kind.index()).and_then(|times| times.get(outcome)) {
            times.observe_time(took);
        }
        if matches!(kind, RequestKind::Range)
            && let Some(times) = self.ranges.get(outcome)
        {
            times.observe_time(took);
        }
        if took > SLOW && matches!(kind, RequestKind::Range | RequestKind::ReadonlyTxn) {
            self.slow_reads.add(1);
        }
    }

    /// The latencies of each type, failed and successful.
    pub(crate) fn requests(&self) -> impl Iterator<Item = ((&'static str, bool), Observed)> {
        RequestKind::all().zip(&self.requests).flat_map(|(kind, [failed, done])| {
            let name = kind.name();
            [((name, false), failed.observed()), ((name, true), done.observed())]
        })
    }

    /// The latencies of ranges, failed and successful.
    pub(crate) fn ranges(&self) -> [(bool, Observed); 2] {
        let [failed, done] = &self.ranges;
        [(false, failed.observed()), (true, done.observed())]
    }
}
