//! Decides what a principal may do, for every kind of store. Pure.
//!
//! - No client puts a secret of the servers.
//! - While access control is on, only servers and administrators use keys below `/decube/`.
//! - While it is off, only administrators put jobs and runs. On a store with Kubernetes' objects,
//!   only servers and administrators use those, or write pods.
//! - A store is guarded while the orchestrator is on or it has jobs. Then anonymous clients use
//!   only the open keys below `/decube/`, and do not administer the store.
//! - While access control is off, a range or watch that reaches beyond the keys which its client may
//!   not read leaves them out. One that has only such keys is rejected, so that they do not seem absent.

use decube_engine::{
    Compare, CompareOperator, CompareTarget, HiddenKeys, KeyRange, RangeRequest, Record,
};
use tonic::Status;

use super::hidden;
use super::keys::{COMMANDS, JOBS, KUBERNETES, Keys, PODS, ROOT, SECRETS};
use super::reach::{KeyAccess, Reach};
use crate::grpc::Method;
use crate::options::GuardMode;
use crate::status;

/// The authenticated identity of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// Nothing. This includes etcd's users, and certificates of other groups.
    Anonymous,
    /// That it can read the data directory of a server.
    Owner,
    /// That it knows the secret of the store's servers.
    Server,
    /// That it has a certificate of the group `system:masters`.
    Administrator,
}

impl Principal {
    /// Its name in the budget of the port, which no user can have.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "\0anonymous",
            Self::Owner => "\0owner",
            Self::Server => "\0server",
            Self::Administrator => "\0administrator",
        }
    }
}

/// The state of the store that decides which keys are protected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Protection {
    mode: GuardMode,
    /// The modification revisions of [`SECRETS`]; 0: the key does not exist.
    secrets: [i64; 3],
    has_job_rows: bool,
}

impl Protection {
    pub(crate) fn new(mode: GuardMode, secrets: &[Option<Record>; 3], has_job_rows: bool) -> Self {
        let revision = |secret: &Option<Record>| secret.as_ref().map_or(0, |r| r.mod_revision().0);
        Self { mode, secrets: secrets.each_ref().map(revision), has_job_rows }
    }

    /// Whether [`Self::job_rows`] must be read. It takes time, and a secret usually decides.
    pub(crate) fn depends_on_job_rows(mode: GuardMode, secrets: &[Option<Record>; 3]) -> bool {
        mode == GuardMode::ByData && matches!(secrets, [_, None, None])
    }

    /// Counts the definitions of jobs, which guard a store before the primary has written a secret.
    pub(crate) fn job_rows() -> RangeRequest {
        RangeRequest { range: jobs(), count_only: true, ..RangeRequest::default() }
    }

    /// Whether access control is on.
    pub(crate) fn is_on(self) -> bool {
        self.secrets[0] != 0
    }

    fn has_objects(self) -> bool {
        self.mode == GuardMode::Always || self.secrets[1] != 0
    }

    /// Whether the rules of a guarded store apply to this principal.
    pub(crate) fn guards_against(self, principal: Principal) -> bool {
        let has_jobs = self.secrets[2] != 0 || self.has_job_rows;
        principal == Principal::Anonymous
            && self.mode != GuardMode::Never
            && (self.has_objects() || has_jobs)
    }

    /// Rejects a request that reaches keys which the principal may not use.
    pub(crate) fn check(self, principal: Principal, request: &impl Reach) -> Result<(), Status> {
        let denied = request.find_map(&mut |access| self.denial(principal, access));
        denied.map_or(Ok(()), |status| Err(status()))
    }

    /// Like [`Self::check`], but accepts ranges and watches that have readable keys too, unless the
    /// caller needs all keys. Returns the keys that they must leave out.
    pub(crate) fn check_filtered(
        self,
        principal: Principal,
        needs_all_keys: bool,
        request: &impl Reach,
    ) -> Result<HiddenKeys, Status> {
        let mut hidden = HiddenKeys::default();
        let denied = request.find_map(&mut |access| {
            let denial = self.denial(principal, access)?;
            hidden = self.hidden_from(principal);
            let is_filtered = matches!(access, KeyAccess::List(keys) if keys.reach_beyond(hidden));
            (needs_all_keys || hidden.is_empty() || !is_filtered).then_some(denial)
        });
        if let Some(status) = denied {
            return Err(status());
        }
        if !hidden.is_empty() {
            hidden::warn_once();
        }
        Ok(hidden)
    }

    /// The keys that a principal may not read. None while access control is on, which rejects
    /// requests instead.
    pub(crate) fn hidden_from(self, principal: Principal) -> HiddenKeys {
        if self.is_on() || matches!(principal, Principal::Server | Principal::Administrator) {
            HiddenKeys::default()
        } else if self.guards_against(principal) {
            hidden::guarded(self.has_objects())
        } else if self.has_objects() {
            hidden::objects()
        } else {
            HiddenKeys::default()
        }
    }

    fn denial(self, principal: Principal, access: KeyAccess<'_>) -> Option<fn() -> Status> {
        let keys = access.keys();
        let is_trusted = matches!(principal, Principal::Server | Principal::Administrator);
        let is_put = matches!(access, KeyAccess::Put(..));
        let is_command = || COMMANDS.iter().any(|prefix| keys.overlap(prefix));
        let is_object = || keys.overlap(KUBERNETES) || (access.is_write() && keys.overlap(PODS));
        if !keys.overlap(ROOT) {
            None
        } else if self.is_on() && !is_trusted {
            Some(status::protected)
        } else if is_put && SECRETS.contains(&keys.key) {
            Some(status::secrets)
        } else if is_put && !self.is_on() && principal != Principal::Administrator && is_command() {
            Some(status::commands)
        } else if self.has_objects() && !is_trusted && is_object() {
            Some(status::objects)
        } else if self.guards_against(principal) && keys.are_guarded(self.has_objects()) {
            Some(status::guarded_keys)
        } else {
            None
        }
    }

    /// Whether the principal may be denied a lease because of a protected key on it.
    pub(crate) fn restricts_leases(self, principal: Principal) -> bool {
        self.denies_lease_with(principal, KUBERNETES)
    }

    /// Whether a key prevents the principal from ending, renewing or describing its lease.
    pub(crate) fn denies_lease_with(self, principal: Principal, key: &[u8]) -> bool {
        self.denial(principal, KeyAccess::Delete(Keys::single(key))).is_some()
    }

    /// Rejects the use of a lease that has this key: the end of the lease deletes it.
    pub(crate) fn check_lease_with(self, principal: Principal, key: &[u8]) -> Result<(), Status> {
        self.check(principal, &KeyAccess::Delete(Keys::single(key)))
    }

    /// Whether a key keeps anonymous clients of a guarded store from attaching their keys to its
    /// lease. The open API of named leases ends every lease to which such an object is attached.
    pub(crate) fn denies_attaching_to(self, key: &[u8]) -> bool {
        Keys::single(key).are_guarded(self.has_objects())
    }

    /// Rejects a call that administers the store.
    pub(crate) fn check_administration(self, principal: Principal) -> Result<(), Status> {
        if self.guards_against(principal) { Err(status::guarded_store()) } else { Ok(()) }
    }

    /// The conditions under which the check of a write still holds when it is executed.
    pub(crate) fn premises(self, request: &impl Reach) -> Vec<Compare> {
        let is = |range, revision| Compare {
            range,
            operator: CompareOperator::Equal,
            target: CompareTarget::ModRevision(revision),
        };
        let secrets = SECRETS.into_iter().zip(self.secrets).map(|(key, revision)| {
            is(KeyRange { key: key.into(), ..KeyRange::default() }, revision)
        });
        if !request.reaches_guarded_keys() {
            // The first job must not fail a write of a table.
            return secrets.take(1).collect();
        }
        let no_jobs = self.guard_may_begin().then(|| is(jobs(), 0));
        secrets.chain(no_jobs).collect()
    }

    /// Whether the row of a first job would change the rules.
    fn guard_may_begin(self) -> bool {
        self.mode == GuardMode::ByData && !self.guards_against(Principal::Anonymous)
    }
}

/// Rejects the result of a read that left out `used`, if other keys are hidden by now.
pub(crate) fn confirm_hidden(used: HiddenKeys, now: HiddenKeys) -> Result<(), Status> {
    if now.is_empty() || now == used { Ok(()) } else { Err(status::protection_changed()) }
}

fn jobs() -> KeyRange {
    KeyRange { key: JOBS.0.into(), end: JOBS.1.into() }
}

/// Whether a method administers the whole store, whatever its request says. There is no default, so
/// that a new method needs a decision.
pub(crate) fn administers(method: Method) -> bool {
    use Method as M;
    match method {
        // etcd's users could lock out the owner. Checksums are computed from all values.
        M::AuthEnable | M::AuthDisable | M::Hash | M::HashKv | M::Downgrade | M::MoveLeader
        | M::UserAdd | M::UserDelete | M::UserChangePassword | M::UserGrantRole | M::UserRevokeRole
        | M::RoleAdd | M::RoleDelete | M::RoleGrantPermission | M::RoleRevokePermission
        | M::MemberAdd | M::MemberRemove | M::MemberUpdate | M::MemberPromote => true,
        // These are checked by their keys, leases or action.
        M::Range | M::RangeStream | M::Put | M::Txn | M::DeleteRange | M::Watch | M::Snapshot
        | M::LeaseRevoke | M::LeaseKeepAlive | M::LeaseTimeToLive | M::Alarm
        | M::Lock | M::Unlock | M::Campaign | M::Proclaim | M::Leader | M::Observe | M::Resign
        // A kube-apiserver compacts its store. That removes only history.
        | M::Compact
        // These neither return nor change guarded data.
        | M::LeaseGrant | M::LeaseLeases | M::Status | M::Defragment | M::MemberList
        | M::AuthStatus | M::Authenticate | M::UserGet | M::UserList | M::RoleGet | M::RoleList
        | M::HealthCheck | M::HealthList | M::HealthWatch | M::Reflection | M::ReflectionAlpha => {
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exactly_the_keys_that_cannot_be_read_are_hidden(
            key in "/decube[./0]((kubernetes|lease-names|leases|locks|migratio[mno]|pods|tables)[./0]?)?[\0a]?",
            mode in prop::sample::select(&[GuardMode::Always, GuardMode::ByData, GuardMode::Never]),
            principal in prop::sample::select(&[Principal::Anonymous, Principal::Owner, Principal::Server]),
            (objects, jobs) in (0..2_i64, 0..2_i64),
        ) {
            let protection = Protection { mode, secrets: [0, objects, jobs], has_job_rows: false };
            let read = KeyAccess::List(Keys::single(key.as_bytes()));
            prop_assert_eq!(
                protection.hidden_from(principal).contains(key.as_bytes()),
                protection.check_filtered(principal, false, &read).is_err()
            );
        }
    }
}
