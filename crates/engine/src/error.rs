//! All errors of the engine. The transports translate each kind into their own codes and texts.

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::auth::AuthError;
use crate::format::BadHeader;
use crate::format::dump::DumpError;
use crate::types::{LeaseId, Revision};

/// Why a request failed. Nothing was changed, except possibly with [`Error::Latched`] and
/// [`Error::Closed`] for a command that was already queued.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A key is empty.
    #[error("key is not provided")]
    KeyEmpty,
    /// `ignore_value` or `ignore_lease` for an absent key, or an empty operation.
    #[error("key not found")]
    KeyNotFound,
    /// `ignore_value` together with a value.
    #[error("value is provided")]
    ValueProvided,
    /// `ignore_lease` together with a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// More compares or operations than a transaction may have.
    #[error("too many operations in txn request")]
    TooManyOperations,
    /// A transaction writes a key twice.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// The revision is older than the last compaction.
    #[error("required revision has been compacted (compact revision {})", compact_revision.0)]
    Compacted { compact_revision: Revision },
    /// The revision is newer than the current one.
    #[error("required revision is a future revision (current revision {})", current.0)]
    FutureRevision { current: Revision },
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A lease with this id exists.
    #[error("lease {} already exists", id.0)]
    LeaseExists { id: LeaseId },
    /// The TTL is above 9,000,000,000 s.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The user may not do this, or a request about users and roles is invalid.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The quota is exhausted.
    #[error("database space exceeded")]
    NoSpace,
    /// The writer's queue is full.
    #[error("too many requests")]
    TooManyRequests,
    /// The encoded command is larger than a log entry may be.
    #[error("request is too large")]
    RequestTooLarge,
    /// The dump cannot be continued; open a new one.
    #[error("the dump cannot be continued: {reason}; start again")]
    DumpLost { reason: &'static str },
    /// The member is a standby.
    #[error("this member is a standby and accepts no writes; send them to the primary")]
    NotPrimary,
    /// Frames were sent to a member that is not a standby.
    #[error("this member is not a standby and accepts no frames; demote it first")]
    NotStandby,
    /// Frames before the received one are missing.
    #[error("frame {expected} is missing; continue from there")]
    FrameGap { expected: u64 },
    /// Revisions before the received one are missing.
    #[error("revision {} is missing; continue from there", expected.0)]
    RevisionGap { expected: Revision },
    /// The frame does not continue this log: the two logs have diverged.
    #[error("frame {sequence} does not continue this log: {reason}; install a dump of the primary")]
    FrameUnfit { sequence: u64, reason: Arc<str> },
    /// Roles require a log.
    #[error("a memory store cannot be replicated; use one on disk")]
    NoLog,
    /// A value on the disk is damaged or cannot be read.
    #[error("a value cannot be read: {reason}; restore a snapshot")]
    Unreadable { reason: Arc<str> },
    /// An IO error or a panic stopped the writer; reopen the store.
    #[error("the store stopped writing: {reason}; restart to recover")]
    Latched { reason: Arc<str> },
    /// The store is closed.
    #[error("the store is closed")]
    Closed,
}

impl Error {
    /// A thread panicked while it changed the state, which may now be inconsistent.
    pub(crate) fn latched_by_panic(thread: &str, panic: &(dyn Any + Send)) -> Self {
        Self::Latched { reason: describe_panic(thread, panic) }
    }
}

/// Describes a panic in one line.
pub(crate) fn describe_panic(thread: &str, panic: &(dyn Any + Send)) -> Arc<str> {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("the {thread} panicked: {}", text.unwrap_or("?")).into()
}

/// Why a store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has opened it.
    #[error("{} is in use by process {pid}; stop it or choose another data directory", path.display())]
    Locked { path: PathBuf, pid: u32 },
    /// Damage other than an unfinished last commit.
    #[error("{} is damaged at byte {offset}: {reason}; restore a snapshot or move the file away", path.display())]
    Corrupt { path: PathBuf, offset: u64, reason: String },
    /// A new store needs an empty directory.
    #[error("{} is not empty; choose a new directory", path.display())]
    NotEmpty { path: PathBuf },
    /// A newer version wrote the file.
    #[error("{} has format version {found}, this program reads up to {supported}; use a newer one", path.display())]
    NewerFormat { path: PathBuf, found: u32, supported: u32 },
    /// An IO call failed.
    #[error("{operation} {}", path.display())]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    /// A promotion that a crash interrupted cannot be completed.
    #[error(
        "the promotion of this member was interrupted and cannot be completed; open the store again"
    )]
    Promotion { source: Box<InstallError> },
    /// The operating system refuses to start another thread.
    #[error("cannot start the thread {name}; raise the limit on processes or stop others")]
    Thread { name: &'static str, source: io::Error },
}

impl OpenError {
    /// Reports damage at one byte of a file.
    pub(crate) fn corrupt(path: &Path, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), offset, reason: reason.into() }
    }

    /// Adds the file's path to the error of its header.
    pub(crate) fn bad_header(path: &Path, bad: BadHeader) -> Self {
        match bad {
            BadHeader::Damaged(reason) => Self::corrupt(path, 0, reason),
            BadHeader::Newer { found, supported } => {
                Self::NewerFormat { path: path.to_owned(), found, supported }
            }
        }
    }
}

/// Why a dump was not installed. Nothing was changed, except possibly with [`Error::Latched`]: the
/// dump may then be in place when the store is opened again.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The bytes are not a complete dump.
    #[error(transparent)]
    Dump(#[from] DumpError),
    /// The dump cannot be written to disk.
    #[error(transparent)]
    Io(#[from] IoFailure),
    /// The store does not accept a dump.
    #[error(transparent)]
    Rejected(#[from] Error),
    /// The state changed while it was being renumbered.
    #[error("the store was written to in the meantime; try again when nothing writes")]
    Moved,
    /// This standby learned of a newer term than that of the dump's primary.
    #[error("another term began in the meantime; use a dump of its primary")]
    Overtaken,
}

/// A failed IO call, with its purpose and its file.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {}", path.display())]
pub struct IoFailure {
    /// The operation, as a verb: "write", "sync", ..
    pub operation: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The operating system's error.
    pub source: io::Error,
}

impl IoFailure {
    /// Operation, file and cause in one line, for callers that cannot hold an error chain.
    #[must_use]
    pub fn reason(&self) -> Arc<str> {
        format!("{self}: {}", self.source).into()
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

impl From<IoFailure> for OpenError {
    fn from(failure: IoFailure) -> Self {
        let IoFailure { operation, path, source } = failure;
        Self::Io { operation, path, source }
    }
}

/// Adds the operation and the file to an IO error.
pub(crate) trait Named<T> {
    fn named(self, operation: &'static str, path: &Path) -> Result<T, IoFailure>;
}

impl<T> Named<T> for io::Result<T> {
    fn named(self, operation: &'static str, path: &Path) -> Result<T, IoFailure> {
        self.map_err(|source| IoFailure { operation, path: path.to_owned(), source })
    }
}
