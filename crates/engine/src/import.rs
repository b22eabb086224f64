//! Creating a new store from the data of another program, with its revisions and history.

use std::time::Duration;

use crate::auth::{Auth, AuthChange, AuthSettings};
use crate::entry::{DumpHead, DumpItem};
use crate::error::OpenError;
use crate::format::StoreIds;
use crate::format::dump::ItemOrder;
use crate::log::NewStore;
use crate::offline::{Created, OfflineError, Point, location_of};
use crate::options::Options;
use crate::record::Record;
use crate::role::{MemberRole, Role, TermStart};
use crate::types::{LeaseId, Revision};

/// The data for a new store.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// The term of the new store.
    pub term: u64,
    /// The current revision.
    pub revision: Revision,
    /// The last compaction; -1 for none.
    pub compact_revision: Revision,
    /// The leases with their TTL. Each begins with its full TTL.
    pub leases: Vec<(LeaseId, i64)>,
    /// Whether authentication is enabled, and the auth revision.
    pub auth: AuthSettings,
    /// The users and roles, in any order.
    pub users: Vec<AuthChange>,
    /// All versions, in any order. Those that the compaction covers are left out.
    pub records: Vec<Record>,
}

/// The log position of the new store.
const SEQUENCE: u64 = 1;

impl Import {
    /// Writes the store into the directories of these options, which must be empty. Its ids are new.
    pub fn create(mut self, options: &Options) -> Result<Created, OfflineError> {
        let location = location_of(options);
        let Self { term, revision, compact_revision, .. } = self;
        let head = DumpHead { sequence: SEQUENCE, term, revision, compact_revision };
        self.leases.sort_unstable();
        self.records
            .sort_unstable_by(|a, b| a.key().cmp(b.key()).then_with(|| a.order().cmp(&b.order())));
        let auth = self.users();
        // The data comes from outside, and the store would not open with impossible numbers.
        self.check(&head, &auth)?;
        let now = options.clock.wall();
        let cluster_id = StoreIds::random().cluster_id;
        let mut store = NewStore::begin(location, cluster_id, head, now)?;
        let ids = store.ids();
        for change in auth {
            store.push(&DumpItem::Auth(change)).map_err(OpenError::from)?;
        }
        let leases = self.leases.len() as u64;
        for (id, ttl_s) in self.leases {
            let expires_at = now + Duration::from_secs(ttl_s.unsigned_abs());
            store.push(&DumpItem::Lease { id, ttl_s, expires_at }).map_err(OpenError::from)?;
        }
        let mut keys = 0;
        for versions in self.records.chunk_by(|a, b| a.key() == b.key()) {
            for record in kept(versions, compact_revision) {
                store.push(&DumpItem::Record(record.clone())).map_err(OpenError::from)?;
            }
            keys += u64::from(versions.last().is_some_and(|last| !last.is_tombstone()));
        }
        let began = TermStart { term, raised_by: ids.member_id, after_sequence: SEQUENCE };
        let member_role = MemberRole { role: Role::Standalone, terms: vec![began] };
        store.finish(options, &member_role).map_err(OpenError::from)?;
        Ok(Created {
            point: Point { revision, sequence: SEQUENCE, wall: now },
            revision,
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
            keys,
            leases,
        })
    }

    /// The settings, users and roles in the order of a dump.
    fn users(&self) -> Vec<AuthChange> {
        let mut auth = Auth::default();
        auth.apply(&AuthChange::Settings(self.auth.clone()));
        self.users.iter().for_each(|change| auth.apply(change));
        auth.contents()
    }

    fn check(&self, head: &DumpHead, auth: &[AuthChange]) -> Result<(), OfflineError> {
        let mut order = ItemOrder::default();
        let mut check = |item| order.check(&item).map_err(|reason| OfflineError::Unfit { reason });
        check(DumpItem::Head(*head))?;
        auth.iter().try_for_each(|change| check(DumpItem::Auth(change.clone())))?;
        for &(id, ttl_s) in &self.leases {
            check(DumpItem::Lease { id, ttl_s, expires_at: Duration::ZERO })?;
        }
        self.records.iter().try_for_each(|record| check(DumpItem::Record(record.clone())))
    }
}

/// The versions of one key that a compaction keeps: the last one up to it, unless that is a
/// tombstone before it, and all later ones.
fn kept(versions: &[Record], compacted: Revision) -> &[Record] {
    let later = versions.partition_point(|record| record.mod_revision() <= compacted);
    let first = match later.checked_sub(1).and_then(|last| Some((last, versions.get(last)?))) {
        Some((last, record)) if !record.is_tombstone() || record.mod_revision() == compacted => {
            last
        }
        _ => later,
    };
    versions.get(first..).unwrap_or_default()
}
