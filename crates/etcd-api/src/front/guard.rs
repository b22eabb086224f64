//! Denies clients access to the keys of stored objects, like `access` for an embedded store.
//!
//! The servers of a store share a secret, which the storage cluster holds outside of the keys that
//! clients can name. Calls that show it, and those of administrators, may use all keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use decube_engine::{
    Command, Compare, Error as CommandError, HiddenKeys, KeyRange, LeaseId, Outcome, RangeRequest,
};
use decube_front_end::{Error, FrontEnd};
use decube_tls::ClientName;
use http::HeaderMap;
use tonic::Status;

use super::{FrontRouter, rejection};
use crate::access::{Caller, Principal, Protection, Reach, SECRETS, confirm_hidden, vouch_for};
use crate::options::GuardMode;
use crate::status;

/// Decides which keys a call may access.
#[derive(Clone, Copy)]
pub(super) struct Guard {
    principal: Principal,
    mode: GuardMode,
    needs_all_keys: bool,
}

/// The terms on which a request is accepted.
#[derive(Default)]
pub(super) struct Permit {
    /// The conditions under which the check of a write holds, for [`execute_if`].
    pub(super) premises: Vec<Compare>,
    /// The keys that its ranges leave out.
    pub(super) hidden: HiddenKeys,
}

impl Guard {
    pub(super) fn of(
        router: &FrontRouter,
        name: Option<&Arc<ClientName>>,
        headers: &HeaderMap,
    ) -> Self {
        let secret = &router.front.secret()[..];
        let caller = Caller::of(name, headers);
        let principal = caller.principal(Some(secret), &router.options);
        Self { principal, mode: router.options.guard, needs_all_keys: caller.needs_all_keys }
    }

    fn is_trusted(self) -> bool {
        matches!(self.principal, Principal::Server | Principal::Administrator)
    }

    /// Passes the principal to the next server.
    pub(super) fn mark_forwarded(self, front: &FrontEnd, headers: &mut HeaderMap) {
        vouch_for(self.principal, Some(front.secret()), headers);
    }

    /// Rejects a request that reaches protected keys or their leases.
    pub(super) async fn check(
        self,
        front: &FrontEnd,
        request: &(impl Reach + Sync),
    ) -> Result<Permit, Status> {
        if self.is_trusted() {
            return Ok(Permit::default());
        }
        let mut leases = BTreeSet::new();
        request.find_map(&mut |access| {
            leases.extend(access.lease());
            None::<()>
        });
        let reaches_root = request.reaches_root();
        if !reaches_root && leases.is_empty() {
            return Ok(Permit::default());
        }
        let protection = self.protection(front).await?;
        let hidden = protection.check_filtered(self.principal, self.needs_all_keys, request)?;
        if protection.guards_against(self.principal) {
            for id in leases {
                let keys = keys_of(front, id).await?;
                if keys.iter().any(|key| protection.denies_attaching_to(key)) {
                    return Err(status::guarded_keys());
                }
            }
        }
        // Each condition costs the writer a read, so frequent writes of open keys have none.
        let has_premises = request.writes() && request.reaches_guarded_keys();
        let premises = if has_premises { protection.premises(request) } else { Vec::new() };
        Ok(Permit { premises, hidden })
    }

    /// The keys that a read must leave out. It must still be checked, by [`Self::confirm_read`].
    pub(super) async fn hidden_keys(
        self,
        front: &FrontEnd,
        request: &(impl Reach + Sync),
    ) -> Result<HiddenKeys, Status> {
        if !request.may_have_hidden_keys() {
            return Ok(HiddenKeys::default());
        }
        Ok(self.check(front, request).await?.hidden)
    }

    /// Checks a read after it was executed, so that it covers everything that the read has seen.
    pub(super) async fn confirm_read(
        self,
        front: &FrontEnd,
        request: &(impl Reach + Sync),
        hidden: HiddenKeys,
    ) -> Result<(), Status> {
        confirm_hidden(hidden, self.check(front, request).await?.hidden)
    }

    /// Rejects a change of alarms by a client without rights.
    pub(super) async fn check_administration(self, front: &FrontEnd) -> Result<(), Status> {
        if self.is_trusted() {
            return Ok(());
        }
        let protection = self.protection(front).await?;
        if protection.is_on() {
            return Err(status::protected());
        }
        protection.check_administration(self.principal)
    }

    /// Rejects a call that ends, renews or describes a lease with protected keys.
    pub(super) async fn check_lease(self, front: &FrontEnd, id: LeaseId) -> Result<(), Status> {
        if self.is_trusted() {
            return Ok(());
        }
        let protection = self.protection(front).await?;
        if !protection.restricts_leases(self.principal) {
            return Ok(());
        }
        let keys = keys_of(front, id).await?;
        keys.iter().try_for_each(|key| protection.check_lease_with(self.principal, key))
    }

    async fn protection(self, front: &FrontEnd) -> Result<Protection, Status> {
        let reads = SECRETS.map(|key| {
            let range = KeyRange { key: key.into(), ..KeyRange::default() };
            RangeRequest { range, ..RangeRequest::default() }
        });
        // Concurrent reads of single keys share one call to the cluster.
        let [access, kubernetes, jobs] = &reads;
        let found =
            tokio::try_join!(front.range(access), front.range(kubernetes), front.range(jobs));
        let found: [_; 3] = found.map_err(|error| rejection(&error))?.into();
        let secrets = found.map(|mut found| found.records.pop());
        let has_job_rows = Protection::depends_on_job_rows(self.mode, &secrets) && {
            let rows = front.range(&Protection::job_rows()).await;
            rows.map_err(|error| rejection(&error))?.count > 0
        };
        Ok(Protection::new(self.mode, &secrets, has_job_rows))
    }
}

/// The keys of a lease. An unknown one has none: the call itself reports it.
async fn keys_of(front: &FrontEnd, id: LeaseId) -> Result<Vec<Vec<u8>>, Status> {
    match front.lease_status(id, true).await {
        Ok(lease) => Ok(lease.keys),
        Err(Error::Rejected(CommandError::LeaseNotFound)) => Ok(Vec::new()),
        Err(error) => Err(rejection(&error)),
    }
}

/// Executes a write unless the protection has changed since its check.
pub(super) async fn execute_if(
    front: &FrontEnd,
    premises: Vec<Compare>,
    command: Command,
) -> Result<Outcome, Status> {
    let outcome = front.execute_if(premises, command).await.map_err(|error| rejection(&error))?;
    outcome.ok_or_else(status::protection_changed)
}
