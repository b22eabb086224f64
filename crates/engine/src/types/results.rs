//! The result types of the engine.

use super::{Alarm, LeaseId, Revision};
use crate::record::Record;

/// The response to a [`RangeRequest`].
#[derive(Clone, Debug, Default)]
pub struct RangeResult {
    /// The store's current revision, not the requested one.
    pub revision: Revision,
    /// The keys. With `keys_only` they still contain their values, which the transport omits, to
    /// avoid a copy here.
    pub records: Vec<Record>,
    /// The number of keys in the range at that revision, regardless of limit and filters.
    pub count: i64,
    /// Whether the limit omitted keys.
    pub more: bool,
    /// Whether the request had `keys_only`.
    pub keys_only: bool,
}

/// The result of a put.
#[derive(Clone, Debug, Default)]
pub struct PutResult {
    /// The revision of this write.
    pub revision: Revision,
    /// The previous version, if requested and present.
    pub previous: Option<Record>,
}

/// The result of a delete.
#[derive(Clone, Debug, Default)]
pub struct DeleteRangeResult {
    /// The revision of this write, or the current one if nothing was deleted.
    pub revision: Revision,
    /// The number of deleted keys.
    pub deleted: i64,
    /// Their previous versions, in key order, if requested.
    pub previous: Vec<Record>,
}

/// The result of one operation in a transaction.
#[derive(Clone, Debug)]
pub enum OperationResult {
    /// Result of a read.
    Range(RangeResult),
    /// Result of a write.
    Put(PutResult),
    /// Result of a delete.
    DeleteRange(DeleteRangeResult),
    /// Result of a nested transaction.
    Txn(TxnResult),
}

/// The result of a transaction.
#[derive(Clone, Debug, Default)]
pub struct TxnResult {
    /// The revision of its writes, or the current one if it wrote nothing.
    pub revision: Revision,
    /// Whether all compares held.
    pub succeeded: bool,
    /// One result for each operation, in order.
    pub results: Vec<OperationResult>,
}

/// The current state of a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The id.
    pub id: LeaseId,
    /// Remaining seconds, rounded down; never above `granted_ttl_s`.
    pub remaining_ttl_s: i64,
    /// The granted TTL, after raising it to the minimum.
    pub granted_ttl_s: i64,
    /// Its keys in order, if requested.
    pub keys: Vec<Vec<u8>>,
}

/// The writer's response to a [`Command`] or to internal work.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// Response to a put.
    Put(PutResult),
    /// Response to a delete.
    DeleteRange(DeleteRangeResult),
    /// Response to a transaction.
    Txn(TxnResult),
    /// Response to a compaction: the store's current revision.
    Compact { revision: Revision },
    /// Response to a grant: the lease, its TTL (at least the minimum), the current revision.
    LeaseGrant { id: LeaseId, ttl_s: i64, revision: Revision },
    /// Response to a revocation: the revision of its deletes, or the current one if it had no keys.
    LeaseRevoke { revision: Revision },
    /// Response to a keep-alive: the new remaining TTL, or 0 if the lease does not exist.
    LeaseKeepAlive { id: LeaseId, ttl_s: i64, revision: Revision },
    /// Response to an alarm command: the alarm, if it is raised now or was raised before.
    Alarm { alarm: Option<Alarm>, revision: Revision },
    /// Response to a change of users and roles.
    Auth { revision: Revision },
    /// Response to copied frames: the last sequence number that is durable here.
    Copied { sequence: u64 },
    /// Response to a copied revision that this standby already has.
    AlreadyThere,
    /// Response to an expiry on a standby, where the primary ends the leases.
    Ignored,
    /// Response to a change of the member's role, which is now durable.
    RoleChanged,
    /// Response to a barrier: all earlier work is done.
    Reached,
}
