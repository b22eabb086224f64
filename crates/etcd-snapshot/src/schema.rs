//! etcd's buckets and the encoding of their items (`server/storage/schema` of etcd).

use decube_engine::{Alarm, AlarmKind, LeaseId, Record, Revision};
use prost::Message;

pub(crate) const ALARM: &str = "alarm";
pub(crate) const AUTH: &str = "auth";
pub(crate) const AUTH_ROLES: &str = "authRoles";
pub(crate) const AUTH_USERS: &str = "authUsers";
pub(crate) const CLUSTER: &str = "cluster";
pub(crate) const KEY: &str = "key";
pub(crate) const LEASE: &str = "lease";
pub(crate) const MEMBERS: &str = "members";
pub(crate) const MEMBERS_REMOVED: &str = "members_removed";
pub(crate) const META: &str = "meta";

/// All buckets, sorted by name.
pub(crate) const BUCKETS: [&str; 10] =
    [ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META];

pub(crate) const CLUSTER_VERSION: &[u8] = b"clusterVersion";
pub(crate) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(crate) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(crate) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";
pub(crate) const TERM: &[u8] = b"term";

/// The length of a revision: 8 bytes, `_`, and 8 bytes of sub-revision, big endian. A tombstone has
/// `t` after it.
const REVISION_BYTES: usize = 17;

/// A lease in its bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl_s: i64,
    /// 0: the whole TTL.
    #[prost(int64, tag = "3")]
    pub(crate) remaining_ttl_s: i64,
}

/// An alarm, which is a key of its bucket.
#[derive(Clone, PartialEq, Eq, Message)]
struct AlarmMember {
    #[prost(uint64, tag = "1")]
    member_id: u64,
    #[prost(int32, tag = "2")]
    alarm: i32,
}

pub(crate) fn revision(revision: Revision, sub_revision: u32) -> [u8; REVISION_BYTES] {
    let mut key = [b'_'; REVISION_BYTES];
    let (main, rest) = key.split_at_mut(8);
    main.copy_from_slice(&revision.0.to_be_bytes());
    if let Some((_, sub)) = rest.split_first_mut() {
        sub.copy_from_slice(&u64::from(sub_revision).to_be_bytes());
    }
    key
}

/// The inverse of [`revision`]: the revision, the sub-revision, and whether it is a tombstone.
pub(crate) fn parse_revision(key: &[u8]) -> Option<(Revision, u32, bool)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    let sub = u32::try_from(u64::from_be_bytes(*sub)).ok()?;
    let is_tombstone = match mark {
        b"" => false,
        b"t" => true,
        _ => return None,
    };
    Some((Revision(i64::from_be_bytes(*main)), sub, is_tombstone))
}

/// Encodes the keys of the bucket of keys, for versions in the order of their writes.
///
/// etcd's API hides sub-revisions, so in a store that was copied through it they are all 0. Such
/// versions are renumbered, because the keys of a bucket must be unique.
#[derive(Debug, Default)]
pub(crate) struct VersionKeys {
    previous: Option<(Revision, u32)>,
}

impl VersionKeys {
    /// Passes on the key of the next version.
    pub(crate) fn with_key_of(&mut self, record: &Record, use_key: impl FnOnce(&[u8])) {
        let main = record.mod_revision();
        let sub = match self.previous {
            Some((previous, taken)) if previous == main => record.sub_revision().max(taken + 1),
            _ => record.sub_revision(),
        };
        self.previous = Some((main, sub));
        let mut key = [b't'; REVISION_BYTES + 1];
        let (start, _) = key.split_at_mut(REVISION_BYTES);
        start.copy_from_slice(&revision(main, sub));
        let length = if record.is_tombstone() { REVISION_BYTES + 1 } else { REVISION_BYTES };
        use_key(key.get(..length).unwrap_or_default());
    }
}

pub(crate) fn lease(LeaseId(id): LeaseId, ttl_s: i64) -> (Vec<u8>, Vec<u8>) {
    let lease = Lease { id, ttl_s, remaining_ttl_s: 0 };
    (id.to_be_bytes().to_vec(), lease.encode_to_vec())
}

pub(crate) fn alarm(alarm: Alarm) -> (Vec<u8>, Vec<u8>) {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => 1,
        AlarmKind::Corrupt => 2,
    };
    let member = AlarmMember { member_id: alarm.member_id, alarm: kind };
    (member.encode_to_vec(), Vec::new())
}
