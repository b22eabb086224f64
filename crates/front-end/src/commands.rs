//! Evaluates the requests that need the order of all writes.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use decube_engine::{
    Alarm, AlarmKind, Command, Error as CommandError, LeaseId, LeaseStatus, Operation, Outcome,
    Revision, TxnRequest,
};

use crate::draft::Draft;
use crate::error::Error;
use crate::txn::Stop;

/// etcd's limits for the time of a lease.
const TTL_S_MIN: i64 = 2;
const TTL_S_MAX: i64 = 9_000_000_000;

/// A request to the server that writes.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Command(Command),
    /// Ends a lease if its time is over.
    Expire(LeaseId),
    LeaseStatus {
        id: LeaseId,
        with_keys: bool,
    },
    Leases,
}

/// The response to a [`Request`].
#[derive(Debug)]
pub(crate) enum Reply {
    Outcome(Outcome),
    Lease(LeaseStatus),
    Leases(Vec<LeaseId>),
}

impl Request {
    /// Keys whose latest versions are certainly needed.
    pub(crate) fn keys(&self) -> Vec<Bytes> {
        let mut keys = Vec::new();
        match self {
            Self::Command(Command::Put(put)) => keys.push(put.key.clone()),
            Self::Command(Command::DeleteRange(delete)) if delete.range.end.is_empty() => {
                keys.push(delete.range.key.clone());
            }
            Self::Command(Command::Txn(txn)) => keys_of_txn(txn, &mut keys),
            _ => {}
        }
        keys
    }
}

fn keys_of_txn(txn: &TxnRequest, keys: &mut Vec<Bytes>) {
    let compared = txn.compares.iter().map(|compare| &compare.range);
    let operations = txn.success.iter().chain(&txn.failure);
    let written = operations.filter_map(|operation| match operation {
        Operation::DeleteRange(delete) => Some(&delete.range),
        _ => None,
    });
    let single = compared.chain(written).filter(|range| range.end.is_empty());
    keys.extend(single.map(|range| range.key.clone()));
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Put(put) => keys.push(put.key.clone()),
            Operation::Txn(nested) => keys_of_txn(nested, keys),
            _ => {}
        }
    }
}

/// Whether the alarm NOSPACE rejects a command. As in etcd, deletes are still possible.
fn needs_space(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        Command::Txn(txn) => has_put(txn),
        _ => false,
    }
}

fn has_put(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|operation| match operation {
        Operation::Put(_) => true,
        Operation::Txn(nested) => has_put(nested),
        _ => false,
    })
}

impl Draft {
    pub(crate) async fn evaluate(&mut self, request: &Request) -> Result<Reply, Stop> {
        let command = match request {
            Request::Command(command) => command,
            Request::Expire(id) => return Ok(Reply::Outcome(self.expire(*id).await?)),
            Request::LeaseStatus { id, with_keys } => {
                return Ok(Reply::Lease(self.lease_status(*id, *with_keys).await?));
            }
            Request::Leases => return Ok(Reply::Leases(self.leases.ids())),
        };
        if self.head.no_space.is_some() && needs_space(command) {
            return Err(CommandError::NoSpace.into());
        }
        Ok(Reply::Outcome(match command {
            Command::Put(put) => {
                self.check_put(put).await?;
                self.begin();
                let result = self.run_put(put).await?;
                self.end();
                Outcome::Put(result)
            }
            Command::DeleteRange(delete) => {
                self.begin();
                let result = self.run_delete(delete).await?;
                self.end();
                Outcome::DeleteRange(result)
            }
            Command::Txn(txn) => Outcome::Txn(self.txn(txn).await?),
            Command::Compact(revision) => self.compact(*revision)?,
            Command::LeaseGrant { id, ttl_s } => self.grant(*id, *ttl_s)?,
            Command::LeaseRevoke { id } => self.revoke(*id).await?,
            Command::LeaseKeepAlive { id } => {
                let ttl_s = self.leases.renew(*id).unwrap_or(0);
                Outcome::LeaseKeepAlive { id: *id, ttl_s, revision: self.head.revision }
            }
            Command::Alarm { alarm, raised } => self.set_alarm(*alarm, *raised),
            Command::Auth(_) => return Err(CommandError::NotPrimary.into()),
        }))
    }

    /// Raises or ends the alarm NOSPACE. One member can have it at a time.
    fn set_alarm(&mut self, alarm: Alarm, raised: bool) -> Outcome {
        let is_raised = self.head.no_space == Some(alarm.member_id);
        if alarm.kind == AlarmKind::NoSpace && (raised || is_raised) {
            self.head.no_space = raised.then_some(alarm.member_id);
        }
        let alarm = (raised || is_raised).then_some(alarm);
        Outcome::Alarm { alarm, revision: self.head.revision }
    }

    fn compact(&mut self, revision: Revision) -> Result<Outcome, CommandError> {
        let current = self.head.revision;
        if revision <= self.head.compact_revision {
            return Err(CommandError::Compacted { compact_revision: self.head.compact_revision });
        }
        if revision > current {
            return Err(CommandError::FutureRevision { current });
        }
        self.head.compact_revision = revision;
        Ok(Outcome::Compact { revision: current })
    }

    fn grant(&mut self, id: LeaseId, ttl_s: i64) -> Result<Outcome, CommandError> {
        if ttl_s > TTL_S_MAX {
            return Err(CommandError::LeaseTtlTooLarge);
        }
        let id = if id == LeaseId::NONE { self.choose_lease_id() } else { id };
        if self.leases.ttl_s(id).is_some() {
            return Err(CommandError::LeaseExists { id });
        }
        let ttl_s = ttl_s.max(TTL_S_MIN);
        self.leases.ttls.insert(id, Some(ttl_s));
        Ok(Outcome::LeaseGrant { id, ttl_s, revision: self.head.revision })
    }

    /// Chooses an unused, positive id, like etcd.
    fn choose_lease_id(&self) -> LeaseId {
        loop {
            let id = LeaseId((RandomState::new().hash_one(0) >> 1).cast_signed());
            if id != LeaseId::NONE && self.leases.ttl_s(id).is_none() {
                return id;
            }
        }
    }

    /// Ends a lease and deletes its keys in one revision.
    async fn revoke(&mut self, id: LeaseId) -> Result<Outcome, Error> {
        if self.leases.ttl_s(id).is_none() {
            return Err(CommandError::LeaseNotFound.into());
        }
        let keys = self.attached(id).await?;
        self.fetch_missing(&keys).await?;
        self.begin();
        for key in keys {
            if let Some(record) = self.get(&key).await?.filter(|record| record.lease() == id) {
                self.delete(record);
            }
        }
        let revision = self.end();
        self.leases.ttls.insert(id, None);
        Ok(Outcome::LeaseRevoke { revision })
    }

    async fn expire(&mut self, id: LeaseId) -> Result<Outcome, Error> {
        if self.leases.is_expired(id) {
            return self.revoke(id).await;
        }
        Ok(Outcome::LeaseRevoke { revision: self.head.revision })
    }

    async fn lease_status(&self, id: LeaseId, with_keys: bool) -> Result<LeaseStatus, Error> {
        let granted_ttl_s = self.leases.ttl_s(id).ok_or(CommandError::LeaseNotFound)?;
        let keys = if with_keys { self.attached(id).await? } else { Vec::new() };
        let keys = keys.into_iter().map(Vec::from).collect();
        let remaining_ttl_s = self.leases.remaining_s(id, granted_ttl_s);
        Ok(LeaseStatus { id, remaining_ttl_s, granted_ttl_s, keys })
    }
}
