//! The Election service, except its stream.

use bytes::Bytes;
use tonic::Status;

use super::candidate::{Candidate, delete};
use super::steps::{
    Steps, first_key, get, key, oldest, operation, prefix, put, revision, was_created_at,
};
use crate::wire::KeyValue;
use crate::wire::etcdserverpb as pb;
use crate::wire::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

/// Waits until the caller is the leader. As in etcd, a lease that ended during the wait is not an
/// error: the leader's next transaction notices it.
pub(crate) async fn campaign(
    steps: Steps<'_>,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let lease = steps.lease(request.lease).await?;
    let prefix = prefix(&request.name);
    let key = key(&prefix, lease);
    let response = steps
        .txn(pb::TxnRequest {
            compare: vec![was_created_at(&key, 0)],
            success: vec![put(&key, request.value.clone(), lease)],
            failure: vec![operation(pb::request_op::Request::RequestRange(get(&key)))],
        })
        .await?;
    let existing = first_key(&response, 0);
    let header = response.header;
    let rev = existing.map_or_else(|| revision(header.as_ref()), KeyValue::create_revision);
    let leader = LeaderKey { name: request.name, key: key.clone(), rev, lease };
    let mut candidate = Candidate::new(steps, &key, rev);
    if existing.is_some_and(|key| key.value() != request.value) {
        set_value(steps, &leader, lease, request.value).await?;
    }
    candidate.wait(&prefix).await?;
    Ok(CampaignResponse { header, leader: Some(leader) })
}

/// Changes the leader's value.
pub(crate) async fn proclaim(
    steps: Steps<'_>,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let leader = request.leader.ok_or_else(leader_missing)?;
    let lease = steps.lease(leader.lease).await?;
    Ok(ProclaimResponse { header: set_value(steps, &leader, lease, request.value).await? })
}

async fn set_value(
    steps: Steps<'_>,
    leader: &LeaderKey,
    lease: i64,
    value: Bytes,
) -> Result<Option<pb::ResponseHeader>, Status> {
    let request = pb::TxnRequest {
        compare: vec![was_created_at(&leader.key, leader.rev)],
        success: vec![put(&leader.key, value, lease)],
        failure: Vec::new(),
    };
    let response = steps.txn(request).await?;
    if response.succeeded {
        Ok(response.header)
    } else {
        Err(Status::unknown("election: not leader"))
    }
}

pub(crate) async fn leader(
    steps: Steps<'_>,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let response = steps.range(oldest(&prefix(&request.name))).await?;
    match response.kvs.into_iter().next() {
        Some(leader) => Ok(LeaderResponse { header: response.header, kv: Some(leader) }),
        None => Err(Status::unknown("election: no leader")),
    }
}

/// Deletes the leader's key. As in etcd, it is not an error if the caller is not the leader.
pub(crate) async fn resign(
    steps: Steps<'_>,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let leader = request.leader.ok_or_else(leader_missing)?;
    steps.lease(leader.lease).await?;
    let response = steps.txn(delete(&leader.key, leader.rev)).await?;
    Ok(ResignResponse { header: response.header })
}

fn leader_missing() -> Status {
    Status::unknown("\"leader\" field must be provided")
}
