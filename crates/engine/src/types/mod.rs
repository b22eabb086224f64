//! Requests and results: plain data without behaviour.
//!
//! The semantics are etcd v3's. [`crate::Engine::submit`] rejects requests that are invalid in any
//! state, such as an empty key, too many operations, or a key that is put twice. The writer decides
//! everything that depends on the state.

mod hidden_keys;
mod requests;
mod results;
mod status;

use bytes::Bytes;

pub use self::hidden_keys::HiddenKeys;
pub use self::requests::*;
pub use self::results::*;
pub use self::status::*;

/// A point in the store's history. A new store is at 1, and every write raises it by one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub i64);

/// The id of a lease: any number except zero, which means "no lease". Negative ones are valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl LeaseId {
    /// The absence of a lease, as in etcd.
    pub const NONE: Self = Self(0);
}

/// The keys of a request, in etcd's notation. It is kept unchanged, because etcd treats special
/// cases differently (an empty interval, or `[a, "\0")` in the duplicate check).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyRange {
    /// The first key. Empty is an error ([`crate::Error::KeyEmpty`]).
    pub key: Bytes,
    /// Empty: only `key`. `"\0"`: every key from `key` on. Otherwise: the end of the range,
    /// exclusive.
    pub end: Bytes,
}

/// The kinds of alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// A write exceeded the quota. While it is raised, writes that need space are rejected.
    NoSpace,
    /// The member's data differs from that of others. The engine neither raises it nor reacts to
    /// it.
    Corrupt,
}

/// A durable problem report about a member, until it is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The member.
    pub member_id: u64,
    /// The problem.
    pub kind: AlarmKind,
}
