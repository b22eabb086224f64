//! Counters of the server. Every worker has its own, so that threads share none; `/metrics` adds
//! them.

mod checks;
mod clients;
mod requests;

use std::array;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tonic::Code;

pub(crate) use self::checks::{CHECKS_MAX, CheckResults};
pub(crate) use self::clients::ClientRequests;
pub(crate) use self::requests::{RequestKind, RequestTimes};
use crate::grpc::Method;

/// Number of gRPC codes, 0 to 16.
const CODES: usize = 17;

#[derive(Default)]
pub(crate) struct Counters {
    methods: Methods,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) events_sent: Counter,
    pub(crate) connections_opened: Counter,
    pub(crate) connections_closed: Counter,
    pub(crate) health_successes: Counter,
    pub(crate) health_failures: Counter,
    pub(crate) clients: ClientRequests,
    pub(crate) times: RequestTimes,
}

/// The counters of each method, by its number.
struct Methods([MethodCounters; Method::ALL.len()]);

impl Default for Methods {
    fn default() -> Self {
        Self(array::from_fn(|_| MethodCounters::default()))
    }
}

#[derive(Default)]
struct MethodCounters {
    started: Counter,
    handled: [Counter; CODES],
    received: Counter,
    sent: Counter,
}

impl MethodCounters {
    fn messages(&self, direction: Direction) -> &Counter {
        match direction {
            Direction::Received => &self.received,
            Direction::Sent => &self.sent,
        }
    }
}

/// Whether a message was received or sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Received,
    Sent,
}

/// Counts the messages of one call.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) counters: &'a Counters,
    pub(crate) method: Method,
}

impl Call<'_> {
    pub(crate) fn received(self, bytes: usize) {
        self.counters.received_bytes.add(bytes as u64);
        self.counters.count_message(self.method, Direction::Received);
    }

    pub(crate) fn sent(self, bytes: usize) {
        self.counters.sent_bytes.add(bytes as u64);
        self.counters.count_message(self.method, Direction::Sent);
    }
}

/// A number that only increases.
#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Counters {
    pub(crate) fn start(&self, method: Method) {
        if let Some(counters) = self.methods.0.get(method as usize) {
            counters.started.add(1);
        }
    }

    pub(crate) fn handle(&self, method: Method, code: Code) {
        let counters = self.methods.0.get(method as usize);
        if let Some(counter) = counters.and_then(|counters| counters.handled.get(code as usize)) {
            counter.add(1);
        }
    }

    /// Counts a message of a call.
    pub(crate) fn count_message(&self, method: Method, direction: Direction) {
        if let Some(counters) = self.methods.0.get(method as usize) {
            counters.messages(direction).add(1);
        }
    }

    /// The number of messages received or sent.
    pub(crate) fn messages(&self, method: Method, direction: Direction) -> u64 {
        self.methods.0.get(method as usize).map_or(0, |counters| counters.messages(direction).get())
    }

    pub(crate) fn started(&self, method: Method) -> u64 {
        self.methods.0.get(method as usize).map_or(0, |counters| counters.started.get())
    }

    /// The number of calls that ended with each code, from 0.
    pub(crate) fn handled(&self, method: Method) -> impl Iterator<Item = u64> {
        let counters = self.methods.0.get(method as usize);
        counters.into_iter().flat_map(|counters| counters.handled.iter().map(Counter::get))
    }
}

/// Counts a stream as handled when it ends, or as cancelled when it is dropped.
pub(crate) struct OpenStream {
    counters: Arc<Counters>,
    method: Method,
    ended: bool,
}

impl OpenStream {
    pub(crate) fn new(counters: &Arc<Counters>, method: Method) -> Self {
        Self { counters: Arc::clone(counters), method, ended: false }
    }

    pub(crate) fn end(&mut self, code: Code) {
        if !std::mem::replace(&mut self.ended, true) {
            self.counters.handle(self.method, code);
        }
    }

    pub(crate) fn call(&self) -> Call<'_> {
        Call { counters: &self.counters, method: self.method }
    }

    pub(crate) fn events_sent(&self, count: usize) {
        self.counters.events_sent.add(count as u64);
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.end(Code::Cancelled);
    }
}
