//! Requests of users, with their permissions.
//!
//! Like etcd, a read checks the permissions before it and the revision of the users and roles after
//! it, so that a change in between is noticed. Commands are checked by the writer.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Engine;
use crate::auth::{Access, Auth, AuthCaller, AuthError};
use crate::error::Error;
use crate::mailbox::Mailbox;
use crate::txn::{check_range, check_txn, validate};
use crate::types::{
    Command, KeyRange, LeaseId, Operation, RangeRequest, RangeResult, TxnRequest, TxnResult,
};
use crate::writer::{Queued, Work};

impl Engine {
    /// The users and roles.
    #[must_use]
    pub fn auth(&self) -> Arc<Auth> {
        Arc::clone(self.core().state.read().auth.published())
    }

    /// Whether authentication is enabled. Cheap enough for every request.
    #[must_use]
    pub fn auth_is_enabled(&self) -> bool {
        self.core().auth_is_enabled.load(Ordering::SeqCst)
    }

    /// Like [`Engine::submit`], for a user. Its permissions are checked when the command is
    /// evaluated, so after all changes of users and roles that precede it. `None` may do everything.
    pub fn submit_for(
        &self,
        caller: Option<Arc<AuthCaller>>,
        command: Command,
        mailbox: &Arc<dyn Mailbox>,
        ticket: u64,
    ) -> Result<(), Error> {
        validate(&command, self.running.txn_operations_max)?;
        if !self.core().takes_writes() {
            return Err(Error::NotPrimary);
        }
        let reply = Some((Arc::clone(mailbox), ticket));
        let queued = self.core().queue.put(Queued { work: Work::Command(command, caller), reply });
        if let Err(Error::Latched { .. }) = &queued {
            self.core().meters.fail(1);
        }
        queued
    }

    /// Like [`Engine::range`], for a user.
    pub fn range_for(
        &self,
        caller: Option<&AuthCaller>,
        request: &RangeRequest,
    ) -> Result<RangeResult, Error> {
        let Some(caller) = caller else { return self.range(request) };
        check_range(request)?;
        self.auth().check(caller, Access::Read, &request.range)?;
        self.confirm(caller, self.range(request))
    }

    /// Like [`Engine::read_txn`], for a user.
    pub fn read_txn_for(
        &self,
        caller: Option<&AuthCaller>,
        txn: &TxnRequest,
    ) -> Result<TxnResult, Error> {
        let Some(caller) = caller else { return self.read_txn(txn) };
        check_txn(txn, self.running.txn_operations_max)?;
        let auth = self.auth();
        auth.check_token(caller)?;
        check_reads(&auth, caller, txn)?;
        self.confirm(caller, self.read_txn(txn))
    }

    /// Checks whether a user may read all keys of these leases.
    pub fn check_leases(&self, caller: &AuthCaller, leases: &[LeaseId]) -> Result<(), Error> {
        let auth = self.auth();
        if auth.check_root(caller).is_ok() {
            return Ok(());
        }
        for id in leases {
            let keys = self.lease_status(*id, true).map_or_default(|lease| lease.keys);
            for key in keys {
                let range = KeyRange { key: key.into(), ..KeyRange::default() };
                auth.check(caller, Access::Read, &range)?;
            }
        }
        Ok(())
    }

    fn confirm<T>(&self, caller: &AuthCaller, result: Result<T, Error>) -> Result<T, Error> {
        if caller.revision != 0 && caller.revision != self.auth().revision() {
            return Err(AuthError::OldRevision.into());
        }
        result
    }
}

/// Checks the ranges of both branches and the compares.
fn check_reads(auth: &Auth, caller: &AuthCaller, txn: &TxnRequest) -> Result<(), AuthError> {
    for compare in &txn.compares {
        auth.check(caller, Access::Read, &compare.range)?;
    }
    txn.success.iter().chain(&txn.failure).try_for_each(|operation| match operation {
        Operation::Range(range) => auth.check(caller, Access::Read, &range.range),
        Operation::Txn(nested) => check_reads(auth, caller, nested),
        Operation::Put(_) | Operation::DeleteRange(_) | Operation::Empty => Ok(()),
    })
}
