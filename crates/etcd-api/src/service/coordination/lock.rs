//! The Lock service.

use bytes::Bytes;
use tonic::Status;

use super::candidate::Candidate;
use super::steps::{
    Steps, first_key, get, key, oldest, operation, prefix, put, revision, was_created_at,
};
use crate::wire::etcdserverpb as pb;
use crate::wire::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use pb::request_op::Request;

/// Waits until the caller owns the lock.
pub(crate) async fn lock(steps: Steps<'_>, request: LockRequest) -> Result<LockResponse, Status> {
    let lease = steps.lease(request.lease).await?;
    let prefix = prefix(&request.name);
    let key = key(&prefix, lease);
    let owner = operation(Request::RequestRange(oldest(&prefix)));
    let response = steps
        .txn(pb::TxnRequest {
            compare: vec![was_created_at(&key, 0)],
            success: vec![put(&key, Bytes::new(), lease), owner.clone()],
            failure: vec![operation(Request::RequestRange(get(&key))), owner],
        })
        .await?;
    let created = match first_key(&response, 0) {
        Some(existing) => existing.create_revision(),
        None => revision(response.header.as_ref()),
    };
    if first_key(&response, 1).is_none_or(|owner| owner.create_revision() == created) {
        return Ok(LockResponse { header: response.header, key });
    }
    Candidate::new(steps, &key, created).wait(&prefix).await?;
    // The lease may have ended during the wait.
    let own = steps.range(get(&key)).await?;
    if own.kvs.is_empty() {
        return Err(Status::unknown("mutex: session is expired"));
    }
    Ok(LockResponse { header: own.header, key })
}

/// Deletes the owner's key.
pub(crate) async fn unlock(
    steps: Steps<'_>,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let response = steps.delete(request.key).await?;
    Ok(UnlockResponse { header: response.header })
}
