//! The latest commits in memory, for followers that are nearly up to date.
//!
//! They are kept only while there are followers, up to a limit. Slower followers read the segments.
//! The writer adds a commit after it is durable, without waiting.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

/// The limit for kept commits. The last one is kept at any size.
const BYTES_MAX: usize = 16 << 20;

/// An in-memory cache of the log's latest commits.
#[derive(Debug)]
pub(crate) struct Recent {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The last durable sequence number.
    last: u64,
    followers: usize,
    /// Consecutive commits, up to `last`.
    commits: VecDeque<Commit>,
    bytes: usize,
}

/// The frames of one commit, as stored in the log.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) salt: u32,
    pub(crate) frames: Bytes,
}

impl Recent {
    pub(crate) fn new(last: u64) -> Self {
        let inner = Inner { last, followers: 0, commits: VecDeque::new(), bytes: 0 };
        Self { inner: Mutex::new(inner) }
    }

    /// The last durable sequence number.
    pub(crate) fn last(&self) -> u64 {
        self.inner.lock().last
    }

    /// Adds a durable commit with the sequence numbers from `first` to `last`.
    pub(crate) fn push(&self, first: u64, last: u64, salt: u32, frames: &[u8]) {
        let mut inner = self.inner.lock();
        if first != inner.last + 1 {
            inner.forget();
        }
        inner.last = last;
        if inner.followers == 0 {
            return;
        }
        let frames = Bytes::copy_from_slice(frames);
        inner.bytes += frames.len();
        inner.commits.push_back(Commit { first, last, salt, frames });
        while inner.bytes > BYTES_MAX && inner.commits.len() > 1 {
            let oldest = inner.commits.pop_front();
            inner.bytes -= oldest.map_or(0, |commit| commit.frames.len());
        }
    }

    /// Continues after an installed dump.
    pub(crate) fn jump(&self, last: u64) {
        let mut inner = self.inner.lock();
        inner.forget();
        inner.last = last;
    }

    /// Returns the commits from the one that contains frame `from`: at least one, about `bytes_max`
    /// bytes; `None` if that frame is no longer kept.
    pub(crate) fn read(&self, from: u64, bytes_max: usize) -> Option<Vec<Commit>> {
        let inner = self.inner.lock();
        inner.commits.front().filter(|oldest| oldest.first <= from)?;
        let start = inner.commits.partition_point(|commit| commit.last < from);
        let mut bytes = 0;
        let selected = inner.commits.range(start..).take_while(|commit| {
            let selected = bytes < bytes_max;
            bytes += commit.frames.len();
            selected
        });
        Some(selected.cloned().collect())
    }

    pub(crate) fn join(&self) {
        self.inner.lock().followers += 1;
    }

    pub(crate) fn leave(&self) {
        let mut inner = self.inner.lock();
        inner.followers -= 1;
        if inner.followers == 0 {
            inner.forget();
        }
    }
}

impl Inner {
    fn forget(&mut self) {
        self.commits = VecDeque::new();
        self.bytes = 0;
    }
}
