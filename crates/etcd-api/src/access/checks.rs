//! Applies the key protection rules to calls on an embedded store.
//!
//! Protection may begin while a request is executed. So a write is executed only if the protection
//! is unchanged since its check, and a read is checked again after it.

use std::sync::Arc;

use decube_engine::{
    AuthCaller, AuthError, Engine, HiddenKeys, KeyRange, LeaseId, RangeRequest, Record,
};
use tonic::Status;

use super::keys::{ROOT, SECRETS};
use super::{Caller, KeyAccess, Principal, Protection, Reach, confirm_hidden};
use crate::status;
use crate::store::Store;

impl Caller {
    /// The store's current key protection, and this caller's principal under it.
    pub(crate) fn standing(&self, store: &Store) -> (Protection, Principal) {
        let secrets = secrets(&store.engine);
        let has_job_rows = Protection::depends_on_job_rows(store.options.guard, &secrets)
            && store
                .engine
                .internal_range(&Protection::job_rows())
                .is_ok_and(|rows| rows.count > 0);
        let protection = Protection::new(store.options.guard, &secrets, has_job_rows);
        let strongest = secrets.iter().flatten().next().map(Record::value);
        (protection, self.principal(strongest, &store.options))
    }

    /// Executes a request unless it reaches protected keys or their leases.
    pub(crate) async fn execute<Request: Reach, Reply>(
        &self,
        store: &Arc<Store>,
        request: Request,
        execute: impl AsyncFnOnce(Arc<Store>, Request) -> Result<Reply, Status>,
    ) -> Result<Reply, Status> {
        if request.any(|access| self.attaches_to_guarded_lease(store, access)) {
            return Err(status::guarded_keys());
        }
        if !request.reaches_root() {
            return execute(Arc::clone(store), request).await;
        }
        // Rare, and boxed so that its state does not enlarge the futures of other calls.
        Box::pin(self.execute_below_root(store, request, execute)).await
    }

    async fn execute_below_root<Request: Reach, Reply>(
        &self,
        store: &Arc<Store>,
        request: Request,
        execute: impl AsyncFnOnce(Arc<Store>, Request) -> Result<Reply, Status>,
    ) -> Result<Reply, Status> {
        let (protection, principal) = self.standing(store);
        let hidden = protection.check_filtered(principal, self.needs_all_keys, &request)?;
        let store =
            &if hidden.is_empty() { Arc::clone(store) } else { Arc::new(store.without(hidden)) };
        if !request.writes() {
            let reply = execute(Arc::clone(store), request.clone()).await?;
            confirm_hidden(hidden, self.check(store, &request)?)?;
            return Ok(reply);
        }
        let user = store.user.as_deref().cloned().unwrap_or_else(unchecked);
        let user = AuthCaller { premises: protection.premises(&request), ..user };
        let response = execute(Arc::new(store.with_user(Arc::new(user))), request.clone()).await;
        if response.as_ref().is_err_and(is_outdated) && self.standing(store).0 != protection {
            self.check(store, &request)?;
            return Err(status::protection_changed());
        }
        response
    }

    /// Rejects a request that reaches keys which this caller may not use now, or returns the keys
    /// that its response must leave out.
    pub(crate) fn check(&self, store: &Store, request: &impl Reach) -> Result<HiddenKeys, Status> {
        let (protection, principal) = self.standing(store);
        protection.check_filtered(principal, self.needs_all_keys, request)
    }

    /// Rejects a call that ends, renews or describes a lease with protected keys.
    pub(crate) fn check_lease(&self, store: &Store, id: LeaseId) -> Result<(), Status> {
        if store.engine.find_lease_key(id, ROOT, |_| true).is_none() {
            return Ok(());
        }
        let (protection, principal) = self.standing(store);
        if !protection.restricts_leases(principal) {
            return Ok(());
        }
        let is_denied = |key: &[u8]| protection.denies_lease_with(principal, key);
        let denied = store.engine.find_lease_key(id, ROOT, is_denied);
        denied.map_or(Ok(()), |key| protection.check_lease_with(principal, &key))
    }

    fn attaches_to_guarded_lease(&self, store: &Store, access: KeyAccess<'_>) -> bool {
        let Some(id) = access.lease() else { return false };
        if store.engine.find_lease_key(id, ROOT, |_| true).is_none() {
            return false;
        }
        let (protection, principal) = self.standing(store);
        let is_denied = |key: &[u8]| protection.denies_attaching_to(key);
        protection.guards_against(principal)
            && store.engine.find_lease_key(id, ROOT, is_denied).is_some()
    }

    /// Rejects an anonymous call that administers a guarded store. While etcd's authentication is
    /// on, such calls need its role root instead.
    pub(crate) fn check_administration(&self, store: &Store) -> Result<(), Status> {
        if store.user.is_some() {
            return Ok(());
        }
        let (protection, principal) = self.standing(store);
        protection.check_administration(principal)
    }
}

/// The records of [`SECRETS`].
pub(super) fn secrets(engine: &Engine) -> [Option<Record>; 3] {
    SECRETS.map(|key| {
        let range = KeyRange { key: key.into(), ..KeyRange::default() };
        engine
            .internal_range(&RangeRequest { range, ..RangeRequest::default() })
            .ok()?
            .records
            .pop()
    })
}

/// The sender of a command that needs no permission of an etcd user.
fn unchecked() -> AuthCaller {
    AuthCaller { is_unchecked: true, ..AuthCaller::default() }
}

fn is_outdated(rejected: &Status) -> bool {
    rejected.message() == status::auth(AuthError::OldRevision).message()
}
