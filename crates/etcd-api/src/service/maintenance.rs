//! The Maintenance service.

use decube_engine::{Alarm, AlarmKind, Command, Outcome, Revision};
use tokio::time::Instant;
use tonic::Status;

use super::mismatched;
use crate::access::Caller;
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;
use crate::{ETCD_CLUSTER_VERSION, ETCD_VERSION};

/// The id of the member that takes writes; 0: unknown.
pub(crate) fn leader(store: &Store) -> u64 {
    if store.engine.takes_writes() {
        return store.header_ids().member_id;
    }
    let primary = store.options.primary.as_ref().and_then(crate::FindPrimary::find);
    primary.map_or(0, |primary| primary.member_id)
}

/// The member's state. The log's sequence number stands for raft's indexes.
pub(crate) fn member_status(store: &Store) -> pb::StatusResponse {
    let status = store.engine.status();
    let downgrade_to = store.members.changes().downgrade_to;
    pb::StatusResponse {
        header: store.header(status.revision),
        version: ETCD_VERSION.to_owned(),
        db_size: status.db_size_bytes.cast_signed(),
        // As in etcd, history counts as used until it is compacted; compacted data is freed
        // immediately.
        db_size_in_use: status.db_size_bytes.cast_signed(),
        leader: leader(store),
        raft_index: status.log_sequence,
        raft_applied_index: status.log_sequence,
        raft_term: status.term,
        storage_version: ETCD_CLUSTER_VERSION.to_owned(),
        errors: status.alarms.into_iter().map(alarm_text).collect(),
        // etcd's value for "no quota".
        db_size_quota: status.quota_bytes.map_or(-1, u64::cast_signed),
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: downgrade_to.is_some(),
            target_version: downgrade_to.unwrap_or_default(),
        }),
        is_learner: false,
    }
}

/// Lists, raises and clears alarms. Unknown types and actions are rejected; etcd stores such a type
/// and panics on such an action.
pub(crate) async fn alarm(
    store: &Store,
    caller: &Caller,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    let kind = alarm_kind(&request)?;
    let alarm = kind.map(|kind| Alarm { member_id: request.member_id, kind });
    let raised = match pb::alarm_request::AlarmAction::try_from(request.action) {
        Ok(pb::alarm_request::AlarmAction::Get) => return Ok(alarms(store, kind)),
        Ok(pb::alarm_request::AlarmAction::Activate) => true,
        Ok(pb::alarm_request::AlarmAction::Deactivate) => false,
        Err(_) => return Err(status::unknown("alarm action", request.action)),
    };
    caller.check_administration(store)?;
    store.check_root()?;
    if raised && kind == Some(AlarmKind::Corrupt) {
        return Err(status::corrupt_alarm_rejected());
    }
    // As in etcd, an alarm without a type has no effect.
    let Some(alarm) = alarm else { return Ok(alarm_reply(store, store.engine.revision(), [])) };
    match store.execute(Command::Alarm { alarm, raised }).await? {
        Outcome::Alarm { alarm, revision } => Ok(alarm_reply(store, revision, alarm)),
        outcome => Err(mismatched(&outcome)),
    }
}

/// `None`: all kinds.
pub(crate) fn alarm_kind(request: &pb::AlarmRequest) -> Result<Option<AlarmKind>, Status> {
    match pb::AlarmType::try_from(request.alarm) {
        Ok(pb::AlarmType::None) => Ok(None),
        Ok(pb::AlarmType::Nospace) => Ok(Some(AlarmKind::NoSpace)),
        Ok(pb::AlarmType::Corrupt) => Ok(Some(AlarmKind::Corrupt)),
        Err(_) => Err(status::unknown("alarm type", request.alarm)),
    }
}

/// As in etcd, the response has the alarms of all members, whichever member the request names.
fn alarms(store: &Store, kind: Option<AlarmKind>) -> pb::AlarmResponse {
    let status = store.engine.status();
    let predicate = |alarm: &Alarm| kind.is_none_or(|kind| alarm.kind == kind);
    alarm_reply(store, status.revision, status.alarms.into_iter().filter(predicate))
}

fn alarm_reply(
    store: &Store,
    revision: Revision,
    alarms: impl IntoIterator<Item = Alarm>,
) -> pb::AlarmResponse {
    let alarms = alarms.into_iter().map(alarm_member).collect();
    pb::AlarmResponse { header: store.header(revision), alarms }
}

pub(crate) fn alarm_member(alarm: Alarm) -> pb::AlarmMember {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
    };
    pb::AlarmMember { member_id: alarm.member_id, alarm: kind as i32 }
}

/// An alarm in the format of etcd's `Status`.
pub(crate) fn alarm_text(alarm: Alarm) -> String {
    let kind = alarm_name(alarm.kind);
    match alarm.member_id {
        0 => format!("alarm:{kind}"),
        member_id => format!("memberID:{member_id}  alarm:{kind}"),
    }
}

/// An alarm's name on the wire and in etcd's texts.
pub(crate) fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// Does nothing, because the store has no unused space. As in etcd, there is no header.
pub(crate) fn defragment() -> pb::DefragmentResponse {
    pb::DefragmentResponse::default()
}

/// A checksum over the history of the keys; not equal to etcd's, which covers more.
pub(crate) fn hash(store: &Store) -> Result<pb::HashResponse, Status> {
    let begun = Instant::now();
    let hash = store.engine.hash_kv(Revision(0)).map_err(|error| status::rejection(&error))?;
    store.counters.times.hash.observe_time(begun.elapsed());
    Ok(pb::HashResponse { header: store.header(hash.revision), hash: hash.hash })
}

/// A checksum over the history of the keys, equal to etcd's.
pub(crate) fn hash_kv(
    store: &Store,
    request: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    let begun = Instant::now();
    let hash = store.engine.hash_kv(Revision(request.revision));
    let hash = hash.map_err(|error| status::rejection(&error))?;
    store.counters.times.hash_kv.observe_time(begun.elapsed());
    Ok(pb::HashKvResponse {
        header: store.header(hash.revision),
        hash: hash.hash,
        compact_revision: hash.compact_revision.0,
        hash_revision: hash.hash_revision.0,
    })
}
