//! The requests that locks and elections consist of.

use std::sync::Arc;

use bytes::Bytes;
use decube_engine::AuthError;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::access::{Caller, Reach};
use crate::service;
use crate::status;
use crate::store::Store;
use crate::wire::KeyValue;
use crate::wire::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;

/// The time of a lease that a call creates because the client has none.
const LEASE_TTL_S: i64 = 60;

/// Executes the store requests of a lock or an election for one caller.
#[derive(Clone, Copy)]
pub(crate) struct Steps<'a> {
    pub(crate) store: &'a Arc<Store>,
    pub(crate) caller: &'a Caller,
    /// Ends waiting calls.
    pub(crate) draining: &'a CancellationToken,
}

impl Steps<'_> {
    pub(super) async fn range(
        &self,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        // The server may have become a standby, whose data may be old.
        if !self.store.engine.takes_writes() {
            return Err(status::no_leader());
        }
        self.execute(request, async |store, request| service::range(store, request)).await
    }

    /// Checks that the caller may still read a prefix. The index counts keys without reading them.
    pub(super) async fn check_readable(&self, prefix: &Bytes) -> Result<(), Status> {
        let count = pb::RangeRequest { range_end: end_of(prefix), count_only: true, ..get(prefix) };
        self.range(count).await.map(drop)
    }

    pub(super) async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        self.execute(request, async |store, request| service::txn(store, request).await).await
    }

    pub(super) async fn delete(&self, key: Bytes) -> Result<pb::DeleteRangeResponse, Status> {
        let request = pb::DeleteRangeRequest { key, ..Default::default() };
        self.execute(request, async |store, request| service::delete_range(store, request).await)
            .await
    }

    /// Executes a request with the caller's present permissions, again if users or roles changed
    /// during it.
    async fn execute<Request: Reach, Reply>(
        &self,
        request: Request,
        execute: impl AsyncFn(&Store, Request) -> Result<Reply, Status>,
    ) -> Result<Reply, Status> {
        let engine = &self.store.engine;
        let outdated = status::auth(AuthError::OldRevision);
        // An observer watches the engine directly, so it must be allowed to read its whole prefix.
        let caller = self.caller.needing_all_keys();
        loop {
            let revision = engine.auth().revision();
            let store = self.store.for_step(self.caller);
            let step = async |store: Arc<Store>, request| execute(&store, request).await;
            match caller.execute(&store, request.clone(), step).await {
                Err(status)
                    if status.message() == outdated.message()
                        && engine.auth().revision() != revision => {}
                response => return response.map_err(|status| rejected(&status)),
            }
        }
    }

    /// The client's lease, or a new one.
    pub(super) async fn lease(&self, id: i64) -> Result<i64, Status> {
        if id != 0 {
            return Ok(id);
        }
        let request = pb::LeaseGrantRequest { id, ttl: LEASE_TTL_S };
        let lease = service::lease_grant(self.store, request).await.map_err(|s| rejected(&s))?;
        Ok(lease.id)
    }
}

/// As in etcd, an error of a step has no code of its own. "Unavailable" stays, so that clients try
/// another server.
fn rejected(status: &Status) -> Status {
    let code = if status.code() == Code::Unavailable { Code::Unavailable } else { Code::Unknown };
    Status::new(code, status.message())
}

/// The key prefix of a lock or an election.
pub(super) fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The key of a lease.
pub(super) fn key(prefix: &Bytes, lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    let suffix = format!("{sign}{:x}", lease.unsigned_abs());
    [prefix, suffix.as_bytes()].concat().into()
}

/// A read of the oldest key of a prefix.
pub(super) fn oldest(prefix: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: prefix.clone(),
        range_end: end_of(prefix),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

/// A read of the newest key of a prefix among those that were created before a revision.
pub(super) fn newest_before(prefix: &Bytes, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        sort_order: SortOrder::Descend.into(),
        max_create_revision: revision - 1,
        ..oldest(prefix)
    }
}

/// The range end for all keys of a prefix, which ends with a slash.
pub(super) fn end_of(prefix: &Bytes) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// The condition that a key has this create revision; 0: it does not exist.
pub(super) fn was_created_at(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

pub(super) fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), ..Default::default() }
}

pub(super) fn put(key: &Bytes, value: Bytes, lease: i64) -> pb::RequestOp {
    let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    operation(Request::RequestPut(put))
}

pub(super) fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// The first key that an operation of a transaction returned.
pub(super) fn first_key(response: &pb::TxnResponse, operation: usize) -> Option<&KeyValue> {
    match response.responses.get(operation)?.response.as_ref()? {
        pb::response_op::Response::ResponseRange(range) => range.kvs.first(),
        _ => None,
    }
}

/// The revision of a response.
pub(super) fn revision(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
