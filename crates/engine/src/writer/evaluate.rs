//! Evaluating one command against the writer's view: its response and its log entry.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use super::auth;
use super::queue::Work;
use super::sizes;
use crate::broken::{self, Defect};
use crate::entry::Entry;
use crate::error::Error;
use crate::lease::{Lease, TTL_S_MAX};
use crate::options::Options;
use crate::state::State;
use crate::txn::{
    Plan, RECORD_BYTES_OVERHEAD, Transaction, View, check_put, check_values_of_delete,
    check_values_of_put, check_values_of_txn, read_only,
};
use crate::types::{
    Alarm, AlarmKind, Command, DeleteRangeRequest, LeaseId, Outcome, PutRequest, PutResult,
    Revision, TxnRequest,
};

/// The result of evaluating a command.
pub(crate) enum Evaluated {
    /// The response, and the log entry if anything changed.
    Done(Result<Outcome, Error>, Option<Entry>),
    /// Earlier commands must be published first.
    Later,
}

/// The inputs of an evaluation, except the state.
pub(crate) struct Evaluator {
    pub(crate) lease_ttl_s_min: i64,
    pub(crate) quota_bytes: Option<u64>,
    /// The member that raises alarms.
    member_id: u64,
    /// When the group began, in the time of leases.
    pub(crate) lease_time: Duration,
    pub(crate) wall: Duration,
    random: RandomState,
    leases_chosen: u64,
}

impl Evaluator {
    pub(crate) fn new(options: &Options, member_id: u64) -> Self {
        Self {
            lease_ttl_s_min: options.lease_ttl_s_min,
            quota_bytes: options.quota_bytes,
            member_id,
            lease_time: Duration::ZERO,
            wall: Duration::ZERO,
            random: RandomState::new(),
            leases_chosen: 0,
        }
    }

    pub(crate) fn evaluate(&mut self, state: &mut State, work: &Work) -> Evaluated {
        let evaluated = match work {
            Work::Command(command, Some(caller)) => auth::check(state, caller, command)
                .map_err(|denied| self.reject(state, command, denied))
                .map_or_else(|rejected| Some(Err(rejected)), |()| self.run(state, work)),
            _ => self.run(state, work),
        };
        let Some(evaluated) = evaluated else { return Evaluated::Later };
        match evaluated {
            Ok((outcome, entry)) => {
                state.sequence += u64::from(entry.is_some());
                Evaluated::Done(Ok(outcome), entry)
            }
            Err(error) => {
                let raises = matches!(error, Error::NoSpace);
                let entry = if raises { self.raise_no_space(state) } else { None };
                state.sequence += u64::from(entry.is_some());
                Evaluated::Done(Err(error), entry)
            }
        }
    }

    /// Returns `None` if earlier commands must be published first.
    fn run(&mut self, state: &mut State, work: &Work) -> Option<ApplyResult> {
        Some(match work {
            Work::Expire(id) => self.expire(state, *id),
            Work::Command(command, _) => match command {
                Command::Put(put) => self.put(state, put),
                Command::DeleteRange(delete) => delete_range(state, delete),
                Command::Txn(txn) => self.txn(state, txn),
                Command::Compact(revision) => compact(state, *revision),
                Command::LeaseGrant { id, .. } if state.leases.is_ending(*id) => return None,
                Command::LeaseGrant { id, ttl_s } => self.grant(state, *id, *ttl_s),
                Command::LeaseRevoke { id } => revoke(state, *id),
                Command::LeaseKeepAlive { id } => Ok(self.keep_alive(state, *id)),
                Command::Alarm { alarm, raised } => Ok(set_alarm(state, *alarm, *raised)),
                Command::Auth(request) => auth::change(state, request),
            },
            Work::CopyRevision(revision, txn) => copy_revision(state, *revision, txn),
            Work::Copy(_) | Work::SetRole(_) | Work::Barrier | Work::Install(_) => return None,
        })
    }

    /// The reason to reject a command that is denied. As in etcd, a full store comes first.
    fn reject(&self, state: &State, command: &Command, denied: Error) -> Error {
        let cost = match command {
            Command::Put(put) => sizes::put_cost(put),
            Command::Txn(txn) => sizes::txn_cost(txn),
            _ => 0,
        };
        self.check_room(state, cost).err().unwrap_or(denied)
    }

    fn put(&self, state: &mut State, put: &PutRequest) -> ApplyResult {
        self.check_room(state, sizes::put_cost(put))?;
        let view = View::applied(state);
        check_put(&view, put)?;
        check_values_of_put(&view, put)?;
        if broken::strikes(Defect::LostWrite) {
            let revision = Revision(state.revision.0 + 1);
            return Ok((Outcome::Put(PutResult { revision, previous: None }), None));
        }
        let mut transaction = Transaction::begin(state);
        let result = transaction.put(put);
        Ok((Outcome::Put(result), write(transaction)))
    }

    fn txn(&self, state: &mut State, txn: &TxnRequest) -> ApplyResult {
        if !txn.beyond_quota {
            self.check_room(state, sizes::txn_cost(txn))?;
        }
        let view = View::applied(state);
        let plan = Plan::new(&view, txn)?;
        if txn.is_read_only() {
            return Ok((Outcome::Txn(read_only(&view, txn, &plan)?), None));
        }
        write_txn(state, txn, &plan)
    }

    fn grant(&mut self, state: &mut State, id: LeaseId, ttl_s: i64) -> ApplyResult {
        self.check_room(state, RECORD_BYTES_OVERHEAD)?;
        if ttl_s > TTL_S_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        let id = if id == LeaseId::NONE { self.choose_lease_id(state) } else { id };
        if state.leases.live(id).is_some() {
            return Err(Error::LeaseExists { id });
        }
        let ttl_s = ttl_s.max(self.lease_ttl_s_min);
        let mut lease = Lease::new(ttl_s, state.sequence + 1);
        lease.renew(self.lease_time, self.wall);
        let entry = Entry::LeaseGrant { id, ttl_s, expires_at: lease.expires_at };
        state.leases.grant(id, lease);
        Ok((Outcome::LeaseGrant { id, ttl_s, revision: state.revision }, Some(entry)))
    }

    /// An expired lease is not renewed, even if its keys still exist.
    fn keep_alive(&self, state: &mut State, id: LeaseId) -> (Outcome, Option<Entry>) {
        let revision = state.revision;
        match state.leases.live_mut(id).filter(|lease| lease.deadline > self.lease_time) {
            Some(lease) => {
                lease.renew(self.lease_time, self.wall);
                let entry = Entry::LeaseKeepAlive { id, expires_at: lease.expires_at };
                let outcome = Outcome::LeaseKeepAlive { id, ttl_s: lease.ttl_s, revision };
                (outcome, Some(entry))
            }
            None => (Outcome::LeaseKeepAlive { id, ttl_s: 0, revision }, None),
        }
    }

    /// Ends a lease if it has expired. If it was renewed or ended in the meantime, nothing happens.
    fn expire(&self, state: &mut State, id: LeaseId) -> ApplyResult {
        match state.leases.live(id) {
            Some(lease) if lease.deadline <= self.lease_time => revoke(state, id),
            _ => Ok((Outcome::LeaseRevoke { revision: state.revision }, None)),
        }
    }

    /// Chooses an unused, positive id, like etcd.
    fn choose_lease_id(&mut self, state: &State) -> LeaseId {
        loop {
            self.leases_chosen += 1;
            let id = LeaseId((self.random.hash_one(self.leases_chosen) >> 1).cast_signed());
            let free = state.leases.live(id).is_none() && !state.leases.is_ending(id);
            if id != LeaseId::NONE && free {
                return id;
            }
        }
    }

    /// Checks the quota first, as etcd does. Commands that need no space pass, so that space can be
    /// freed.
    fn check_room(&self, state: &State, more_bytes: usize) -> Result<(), Error> {
        let bytes = state.size.bytes.saturating_add(more_bytes) as u64;
        let full = self.quota_bytes.is_some_and(|quota| bytes >= quota);
        if more_bytes > 0 && (full || state.alarms.no_space()) {
            return Err(Error::NoSpace);
        }
        Ok(())
    }

    /// The first command that exceeds the quota raises an alarm. Until it is cleared, further ones
    /// are rejected even if there is space again.
    fn raise_no_space(&self, state: &mut State) -> Option<Entry> {
        let alarm = Alarm { member_id: self.member_id, kind: AlarmKind::NoSpace };
        if state.alarms.no_space() {
            return None;
        }
        state.alarms.set(alarm, true);
        Some(Entry::Alarm { alarm, raised: true })
    }
}

pub(super) type ApplyResult = Result<(Outcome, Option<Entry>), Error>;

/// Applies writes with exactly this revision, unless it already exists.
fn copy_revision(state: &mut State, revision: Revision, txn: &TxnRequest) -> ApplyResult {
    let expected = Revision(state.revision.0 + 1);
    if revision < expected {
        return Ok((Outcome::AlreadyThere, None));
    }
    if revision > expected {
        return Err(Error::RevisionGap { expected });
    }
    let plan = Plan::new(&View::applied(state), txn)?;
    write_txn(state, txn, &plan)
}

fn write_txn(state: &mut State, txn: &TxnRequest, plan: &Plan) -> ApplyResult {
    sizes::check_txn(state, txn, plan)?;
    check_values_of_txn(&View::applied(state), txn, plan)?;
    let mut transaction = Transaction::begin(state);
    let result = transaction.run(txn, plan);
    Ok((Outcome::Txn(result), write(transaction)))
}

fn write(transaction: Transaction<'_>) -> Option<Entry> {
    let revision = transaction.revision();
    let records = transaction.end();
    (!records.is_empty()).then_some(Entry::Write { revision, records })
}

fn delete_range(state: &mut State, delete: &DeleteRangeRequest) -> ApplyResult {
    sizes::check_delete(state, delete)?;
    check_values_of_delete(&View::applied(state), delete)?;
    let mut transaction = Transaction::begin(state);
    let result = transaction.delete_range(delete);
    Ok((Outcome::DeleteRange(result), write(transaction)))
}

fn compact(state: &mut State, revision: Revision) -> ApplyResult {
    if revision <= state.compact_revision {
        return Err(Error::Compacted { compact_revision: state.compact_revision });
    }
    if revision > state.revision {
        return Err(Error::FutureRevision { current: state.revision });
    }
    state.compact_revision = revision;
    Ok((Outcome::Compact { revision: state.revision }, Some(Entry::Compact { revision })))
}

fn revoke(state: &mut State, id: LeaseId) -> ApplyResult {
    if state.leases.live(id).is_none() {
        return Err(Error::LeaseNotFound);
    }
    state.end_lease(id);
    let revision = state.revision;
    Ok((Outcome::LeaseRevoke { revision }, Some(Entry::LeaseEnd { id, revision })))
}

fn set_alarm(state: &mut State, alarm: Alarm, raised: bool) -> (Outcome, Option<Entry>) {
    let was = state.alarms.is_raised(alarm);
    let entry = (was != raised).then_some(Entry::Alarm { alarm, raised });
    state.alarms.set(alarm, raised);
    let reported = (was || raised).then_some(alarm);
    (Outcome::Alarm { alarm: reported, revision: state.revision }, entry)
}
