//! Users and roles on the writer's thread: their changes, and the permissions of commands.
//!
//! Checks happen here because a change of a role and a write of its user are ordered only here.

use super::evaluate::ApplyResult;
use crate::auth::{Access, Auth, AuthCaller, AuthError, AuthRequest};
use crate::entry::Entry;
use crate::error::Error;
use crate::format::ENTRY_BYTES_MAX;
use crate::format::auth::encode_change;
use crate::state::State;
use crate::txn::{View, holds};
use crate::types::{
    Command, DeleteRangeRequest, KeyRange, LeaseId, Operation, Outcome, PutRequest, TxnRequest,
};

pub(super) fn change(state: &mut State, request: &AuthRequest) -> ApplyResult {
    let changes = state.auth.applied().plan(request)?;
    let mut bytes = Vec::new();
    for change in &changes {
        encode_change(&mut bytes, change);
    }
    if bytes.len() > ENTRY_BYTES_MAX {
        return Err(Error::RequestTooLarge);
    }
    for change in &changes {
        state.auth.apply(change);
    }
    let entry = (!changes.is_empty()).then_some(Entry::Auth { changes });
    Ok((Outcome::Auth { revision: state.revision }, entry))
}

/// Rejects a command that the caller may not execute. Both branches of a transaction count.
pub(super) fn check(state: &State, caller: &AuthCaller, command: &Command) -> Result<(), Error> {
    let view = View::applied(state);
    for premise in &caller.premises {
        if !holds(&view, premise)? {
            return Err(AuthError::OldRevision.into());
        }
    }
    let auth = &**state.auth.applied();
    if caller.is_unchecked || !auth.is_enabled() {
        return Ok(());
    }
    auth.check_token(caller)?;
    let checks = Checks { state, auth, caller };
    let checked = match command {
        Command::Put(put) => checks.put(put),
        Command::DeleteRange(delete) => {
            let written = checks.permit(Access::Write, &delete.range);
            written.and_then(|()| checks.previous(delete))
        }
        Command::Txn(txn) => checks.txn(txn),
        Command::LeaseRevoke { id } | Command::LeaseKeepAlive { id } => checks.lease(*id),
        Command::Auth(_) => auth.check_root(caller),
        // These are checked before they are submitted, as in etcd.
        Command::Compact(_) | Command::LeaseGrant { .. } | Command::Alarm { .. } => Ok(()),
    };
    Ok(checked?)
}

struct Checks<'a> {
    state: &'a State,
    auth: &'a Auth,
    caller: &'a AuthCaller,
}

impl Checks<'_> {
    fn permit(&self, access: Access, range: &KeyRange) -> Result<(), AuthError> {
        self.auth.check(self.caller, access, range)
    }

    fn put(&self, put: &PutRequest) -> Result<(), AuthError> {
        let range = KeyRange { key: put.key.clone(), ..KeyRange::default() };
        self.permit(Access::Write, &range)?;
        self.lease(put.lease)?;
        if put.prev_kv { self.permit(Access::Read, &range) } else { Ok(()) }
    }

    fn previous(&self, delete: &DeleteRangeRequest) -> Result<(), AuthError> {
        if delete.prev_kv { self.permit(Access::Read, &delete.range) } else { Ok(()) }
    }

    /// A lease can be used only by users who may write all its keys, because its end deletes them.
    fn lease(&self, id: LeaseId) -> Result<(), AuthError> {
        if id == LeaseId::NONE || self.auth.check_root(self.caller).is_ok() {
            return Ok(());
        }
        let State { leases, index, revision, .. } = self.state;
        self.auth
            .check_writes(self.caller, |from| leases.first_key_from(id, from, index, *revision))
    }

    fn txn(&self, txn: &TxnRequest) -> Result<(), AuthError> {
        for compare in &txn.compares {
            self.permit(Access::Read, &compare.range)?;
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|operation| match operation {
            Operation::Range(range) => self.permit(Access::Read, &range.range),
            Operation::Put(put) => self.put(put),
            Operation::DeleteRange(delete) => {
                self.previous(delete)?;
                self.permit(Access::Write, &delete.range)
            }
            Operation::Txn(nested) => self.txn(nested),
            Operation::Empty => Ok(()),
        })
    }
}
