//! The state of a server and its store.

use decube_engine::{Alarm, AlarmKind, Command, Outcome, Revision};
use decube_front_end::Position;
use tonic::Status;

use super::guard::Guard;
use super::{FrontRouter, rejection};
use crate::service::{alarm_kind, alarm_member, alarm_text, mismatched};
use crate::status;
use crate::wire::etcdserverpb as pb;
use crate::wire::etcdserverpb::alarm_request::AlarmAction;
use crate::{ETCD_CLUSTER_VERSION, ETCD_VERSION};

impl FrontRouter {
    /// The server's state. The size is that of the latest versions: only the storage cluster knows
    /// what it uses.
    pub(super) async fn status(&self) -> Result<pb::StatusResponse, Status> {
        let position = self.front.position().await.map_err(|error| rejection(&error))?;
        Ok(pb::StatusResponse {
            header: self.header(position.revision),
            version: ETCD_VERSION.to_owned(),
            leader: self.front.writer_id(),
            raft_term: position.term,
            db_size: position.live_bytes.cast_signed(),
            db_size_in_use: position.live_bytes.cast_signed(),
            storage_version: ETCD_CLUSTER_VERSION.to_owned(),
            errors: raised(&position).map(alarm_text).into_iter().collect(),
            db_size_quota: -1,
            downgrade_info: Some(pb::DowngradeInfo::default()),
            ..Default::default()
        })
    }

    /// Lists, raises and ends alarms. There is no quota, so only operators raise the alarm NOSPACE,
    /// to reject writes.
    pub(super) async fn alarm(
        &self,
        request: pb::AlarmRequest,
        guard: Guard,
    ) -> Result<pb::AlarmResponse, Status> {
        let kind = alarm_kind(&request)?;
        let is_raised = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                let position = self.front.position().await.map_err(|error| rejection(&error))?;
                let predicate = |alarm: &Alarm| kind.is_none_or(|kind| alarm.kind == kind);
                return Ok(self.alarms(position.revision, raised(&position).filter(predicate)));
            }
            Ok(AlarmAction::Activate) => true,
            Ok(AlarmAction::Deactivate) => false,
            Err(_) => return Err(status::unknown("alarm action", request.action)),
        };
        guard.check_administration(&self.front).await?;
        if is_raised && kind == Some(AlarmKind::Corrupt) {
            return Err(status::corrupt_alarm_rejected());
        }
        let Some(kind) = kind else { return Ok(self.alarms(self.revision().await?, None)) };
        let alarm = Alarm { member_id: request.member_id, kind };
        match self.execute(Command::Alarm { alarm, raised: is_raised }).await? {
            Outcome::Alarm { alarm, revision } => Ok(self.alarms(revision, alarm)),
            outcome => Err(mismatched(&outcome)),
        }
    }

    fn alarms(&self, revision: Revision, alarm: Option<Alarm>) -> pb::AlarmResponse {
        let alarms = alarm.map(alarm_member).into_iter().collect();
        pb::AlarmResponse { header: self.header(revision), alarms }
    }

    /// There are no users.
    pub(super) async fn auth_status(&self) -> Result<pb::AuthStatusResponse, Status> {
        let header = self.header(self.revision().await?);
        Ok(pb::AuthStatusResponse { header, enabled: false, auth_revision: 1 })
    }

    /// Lists only this server: the others are not known here, and each serves all calls.
    pub(super) async fn members(&self) -> Result<pb::MemberListResponse, Status> {
        let own = pb::Member {
            id: self.front.server_id(),
            name: self.options.member_name.clone(),
            client_ur_ls: self.options.advertise_client_urls.clone(),
            peer_ur_ls: self.options.advertise_peer_urls.clone(),
            is_learner: false,
        };
        let header = self.header(self.revision().await?);
        Ok(pb::MemberListResponse { header, members: vec![own] })
    }
}

fn raised(position: &Position) -> Option<Alarm> {
    position.no_space.map(|member_id| Alarm { member_id, kind: AlarmKind::NoSpace })
}
