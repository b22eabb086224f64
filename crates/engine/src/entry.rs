//! The log's content: the effects of commands, not the commands.
//!
//! The writer evaluates a command once and logs its changes. Recovery and replication apply them
//! without further decisions. Entries that do not raise the revision (a grant, a keep-alive, a
//! compaction) contain the current one.

use std::time::Duration;

use crate::auth::AuthChange;
use crate::record::Record;
use crate::types::{Alarm, LeaseId, Revision};

/// One change of the state, as it is logged, recovered and replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// All records of one revision, in sub-revision order; never empty.
    Write { revision: Revision, records: Vec<Record> },
    /// A lease is granted. `expires_at` is the wall time at which it expires without a renewal.
    LeaseGrant { id: LeaseId, ttl_s: i64, expires_at: Duration },
    /// A lease's remaining time was reset to its TTL.
    LeaseKeepAlive { id: LeaseId, expires_at: Duration },
    /// A lease ended, by revocation or expiry. Its keys were deleted, in order, in one revision
    /// (the current one if it had none). The entry does not list them, because they follow from the
    /// state and could exceed the size of an entry.
    LeaseEnd { id: LeaseId, revision: Revision },
    /// History up to this revision was compacted.
    Compact { revision: Revision },
    /// An alarm was raised or cleared.
    Alarm { alarm: Alarm, raised: bool },
    /// Users, roles or their settings changed.
    Auth { changes: Vec<AuthChange> },
}

/// An entry with its log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Consecutive, starting at 1.
    pub sequence: u64,
    /// The replication term in which it was written.
    pub term: u64,
    /// Wall time since the Unix epoch when it was written.
    pub wall: Duration,
    /// The change.
    pub entry: Entry,
}

/// One item of a dump.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DumpItem {
    /// The first item, exactly once.
    Head(DumpHead),
    /// The settings of users and roles, then the users, then the roles, by name. None for a store
    /// that never had any. They precede alarms.
    Auth(AuthChange),
    /// A raised alarm. Alarms precede leases, in order.
    Alarm(Alarm),
    /// A live lease.
    Lease { id: LeaseId, ttl_s: i64, expires_at: Duration },
    /// A kept version of a key. Keys are in order; the versions of one key start with the oldest.
    Record(Record),
}

/// The log position and revisions of a dump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DumpHead {
    /// The dump includes every entry up to this sequence number.
    pub sequence: u64,
    /// The term at that position.
    pub term: u64,
    /// The revision at that position.
    pub revision: Revision,
    /// The last compaction; -1 for none.
    pub compact_revision: Revision,
}

/// Receives the result of recovery: the dump in the newest valid checkpoint, then every frame after
/// it.
///
/// If it returns an error because an entry does not fit the state, the store does not open and
/// reports damage at that frame, with the returned reason.
///
/// Recovery calls it from a separate thread.
pub trait Replay: Send {
    /// Discards everything received so far. Called when a checkpoint turns out to be damaged after
    /// some of its items were passed on.
    fn restart(&mut self);
    /// Receives the next item of the dump, starting with [`DumpItem::Head`]. A store without a
    /// checkpoint has none.
    fn item(&mut self, item: DumpItem) -> Result<(), String>;
    /// Receives the next frame. Sequence numbers are consecutive.
    fn frame(&mut self, frame: Frame) -> Result<(), String>;
}
