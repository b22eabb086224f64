//! The options of a store, including the limits of all queues and waits.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::clock::{Clock, SystemClock};
use crate::role::Role;
use crate::vfs::Vfs;

/// The directories of a durable store.
#[derive(Clone)]
pub struct LogLocation {
    /// The log's segments and the lock file.
    pub log_dir: PathBuf,
    /// Checkpoints. It may be the same directory.
    pub checkpoint_dir: PathBuf,
    /// All IO uses this file system.
    pub vfs: Arc<dyn Vfs>,
}

/// The kind of storage.
#[derive(Clone)]
pub enum Storage {
    /// No log: the data ends with the process.
    Memory,
    /// Memory and a write-ahead log.
    Log(LogLocation),
    /// Like `Log`, but long values are only on the disk. A store can be opened with either.
    Disk(LogLocation),
}

impl Storage {
    /// The directories of a durable store.
    #[must_use]
    pub fn location(&self) -> Option<&LogLocation> {
        match self {
            Self::Memory => None,
            Self::Log(location) | Self::Disk(location) => Some(location),
        }
    }
}

/// The options of a store.
#[derive(Clone)]
pub struct Options {
    /// The kind of storage.
    pub storage: Storage,
    /// The role at the first start. Later the store has its own.
    pub role: Role,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// A log segment is closed when it reaches this size.
    pub segment_bytes: u64,
    /// A checkpoint is due when the log since the last one is longer than this, and longer than the
    /// last checkpoint or the current state, whichever is smaller.
    pub checkpoint_bytes_min: u64,
    /// A due checkpoint is postponed until the log has this many entries, or is four times as long.
    pub checkpoint_entries_min: u64,
    /// The number of checkpoints to keep, at least one.
    pub checkpoints_kept: usize,
    /// How long covered segments are kept for point-in-time restores.
    pub log_retention: Duration,
    /// The maximum size of kept covered segments.
    pub log_retention_bytes: u64,
    /// The maximum number of kept covered segments; `None` for no limit.
    pub covered_segments_max: Option<usize>,
    /// Commands that may wait for the writer. More are rejected as too many requests.
    pub queue_length_max: usize,
    /// The maximum size of waiting commands. The writer may hold the same amount in addition.
    pub queue_bytes_max: usize,
    /// The maximum number of commands in one group commit.
    pub batch_commands_max: usize,
    /// The maximum number of compares, of success operations and of failure operations in a
    /// transaction.
    pub txn_operations_max: usize,
    /// Whether leases wait for [`crate::Engine::start_leases`], because clients cannot renew them as
    /// soon as the store is open.
    pub leases_wait: bool,
    /// The minimum TTL in seconds. Shorter ones are raised to it.
    pub lease_ttl_s_min: i64,
    /// The maximum number of watchers on one stream.
    pub watchers_per_stream_max: usize,
    /// The maximum size of waiting events in one stream. Beyond it, watchers read history instead.
    pub watch_queue_bytes_max: usize,
    /// With [`Storage::Disk`], smaller values stay in memory, because a reference needs 16 bytes.
    pub value_bytes_min: usize,
    /// The maximum size of all kept versions. Beyond it, writes are rejected; `None` for no quota.
    pub quota_bytes: Option<u64>,
}

impl Options {
    /// The defaults for this storage.
    #[must_use]
    pub fn new(storage: Storage) -> Self {
        Self {
            storage,
            role: Role::Standalone,
            clock: Arc::new(SystemClock::new()),
            segment_bytes: 64 << 20,
            checkpoint_bytes_min: 64 << 20,
            checkpoint_entries_min: 0,
            // The newest one, and one as a fallback.
            checkpoints_kept: 2,
            log_retention: Duration::from_hours(24),
            log_retention_bytes: 1 << 30,
            covered_segments_max: None,
            queue_length_max: 50_000,
            queue_bytes_max: 256 << 20,
            batch_commands_max: 4_096,
            txn_operations_max: 128,
            leases_wait: false,
            lease_ttl_s_min: 2,
            watchers_per_stream_max: 100_000,
            watch_queue_bytes_max: 4 << 20,
            value_bytes_min: 64,
            quota_bytes: None,
        }
    }
}
