//! The request types of the engine.

use bytes::Bytes;

use super::{Alarm, HiddenKeys, KeyRange, LeaseId, Revision};
use crate::auth::AuthRequest;

/// The field by which a range is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The number of writes since the key was created.
    Version,
    /// The revision that created the key.
    CreateRevision,
    /// The revision that last wrote the key.
    ModRevision,
    /// The value, as bytes.
    Value,
}

/// The direction of a sort.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// No explicit order. A target other than the key is still sorted ascending (as in etcd).
    #[default]
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
}

/// A read of one key or a range of keys at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeRequest {
    /// The keys.
    pub range: KeyRange,
    /// The maximum number of keys; zero or negative means no limit.
    pub limit: i64,
    /// The revision to read; zero or negative means the latest. A transaction first compares a
    /// negative one with the last compaction, as etcd does.
    pub revision: Revision,
    /// The order of the result.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Omit the values (and, unless sorted by value, the leases).
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Inclusive bounds; zero means none.
    pub min_mod_revision: i64,
    /// See `min_mod_revision`.
    pub max_mod_revision: i64,
    /// See `min_mod_revision`.
    pub min_create_revision: i64,
    /// See `min_mod_revision`.
    pub max_create_revision: i64,
    /// Keys that an interval leaves out, also of its count.
    pub hidden: HiddenKeys,
}

/// Writes one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutRequest {
    /// The key; must not be empty.
    pub key: Bytes,
    /// The value; may be empty.
    pub value: Bytes,
    /// The lease to attach; [`LeaseId::NONE`] detaches the current one.
    pub lease: LeaseId,
    /// Return the key's version before the write.
    pub prev_kv: bool,
    /// Keep the current value. An error if the key does not exist or a value is given.
    pub ignore_value: bool,
    /// Keep the current lease. An error if the key does not exist or a lease is given.
    pub ignore_lease: bool,
}

/// Deletes the keys of a range in one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRangeRequest {
    /// The keys.
    pub range: KeyRange,
    /// Return the keys' versions before the delete.
    pub prev_kv: bool,
}

/// The field that a compare checks, and the expected value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// The key's version.
    Version(i64),
    /// The revision that created it; 0 for an absent key.
    CreateRevision(i64),
    /// The revision that last wrote it; 0 for an absent key.
    ModRevision(i64),
    /// The value. If the key does not exist, the compare fails with every operator.
    Value(Bytes),
    /// Its lease; 0 for an absent key.
    Lease(i64),
}

/// The operator of a compare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompareOperator {
    /// Equal.
    #[default]
    Equal,
    /// The key's field is greater.
    Greater,
    /// The key's field is less.
    Less,
    /// Not equal.
    NotEqual,
    /// An unknown operator, which always holds (as in etcd).
    Unknown,
}

/// One condition of a transaction. For a range, every key must meet it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The keys.
    pub range: KeyRange,
    /// The operator.
    pub operator: CompareOperator,
    /// The field and the expected value.
    pub target: CompareTarget,
}

/// One operation inside a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A read. It sees earlier writes of the transaction.
    Range(RangeRequest),
    /// A write.
    Put(PutRequest),
    /// A delete.
    DeleteRange(DeleteRangeRequest),
    /// A nested transaction. Its compares use the state before the outermost one.
    Txn(TxnRequest),
    /// No operation: an error ([`crate::Error::KeyNotFound`], as in etcd).
    Empty,
}

/// Compares and the operations for both results, evaluated atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnRequest {
    /// All must hold for the success branch.
    pub compares: Vec<Compare>,
    /// The operations if they hold.
    pub success: Vec<Operation>,
    /// The operations if they do not.
    pub failure: Vec<Operation>,
    /// Whether it bypasses the quota. For the few internal rows that are needed to free space.
    pub beyond_quota: bool,
}

/// A request that the writer thread executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Writes one key.
    Put(PutRequest),
    /// Deletes a range.
    DeleteRange(DeleteRangeRequest),
    /// A transaction.
    Txn(TxnRequest),
    /// Compacts the history through this revision.
    Compact(Revision),
    /// Grants a lease; [`LeaseId::NONE`] lets the store choose. The TTL is in seconds.
    LeaseGrant { id: LeaseId, ttl_s: i64 },
    /// Ends a lease and deletes its keys in one revision.
    LeaseRevoke { id: LeaseId },
    /// Resets a lease's remaining time to its TTL, durably.
    LeaseKeepAlive { id: LeaseId },
    /// Raises or clears an alarm.
    Alarm { alarm: Alarm, raised: bool },
    /// Changes users and roles.
    Auth(AuthRequest),
}
