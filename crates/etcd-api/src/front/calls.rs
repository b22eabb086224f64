//! Unary calls.

use decube_engine::{Command, Error as CommandError, LeaseId, Outcome, Revision};
use decube_front_end::Error;
use http::Response;
use tonic::Status;

use super::guard::{Guard, Permit, execute_if};
use super::{FrontRouter, rejection, unsupported};
use crate::access::{Reach, confirm_hidden};
use crate::convert;
use crate::grpc::{self, Method, ReplyBody, RequestBody};
use crate::metrics::{Call, OpenStream};
use crate::router::add_version;
use crate::service::{
    check_stream, health_check, health_list, in_chunks, is_key_not_found, mismatched,
};
use crate::status;
use crate::wire::etcdserverpb as pb;
use crate::wire::health;

/// Size of etcd's raft envelope, which counts toward the request limit.
const ENVELOPE_BYTES: usize = 18;

impl FrontRouter {
    pub(super) async fn unary(
        &self,
        method: Method,
        body: RequestBody,
        guard: Guard,
    ) -> Response<ReplyBody> {
        let call = self.counted(method);
        match method {
            Method::Range => {
                let read = async |r| self.range(r, guard).await;
                grpc::unary(body, &self.limits, call, read, grpc::range_response).await
            }
            Method::RangeStream => {
                let read = async |r| {
                    check_stream(&r)?;
                    self.range(r, guard).await
                };
                let respond = |whole, _: Call<'_>| {
                    let open = OpenStream::new(&self.counters, method);
                    let chunks = in_chunks(whole, self.options.request_bytes_max);
                    grpc::chunked_response(chunks, open)
                };
                grpc::unary(body, &self.limits, call, read, respond).await
            }
            Method::Put => self.call(method, body, async |r| self.put(r, guard).await).await,
            Method::Txn => self.call(method, body, async |r| self.txn(r, guard).await).await,
            Method::DeleteRange => {
                self.call(method, body, async |r| self.delete_range(r, guard).await).await
            }
            Method::Compact => self.call(method, body, async |r| self.compact(r).await).await,
            Method::LeaseGrant => self.call(method, body, async |r| self.grant(r).await).await,
            Method::LeaseRevoke => {
                self.call(method, body, async |r| self.revoke(r, guard).await).await
            }
            Method::LeaseTimeToLive => {
                self.call(method, body, async |r| self.time_to_live(r, guard).await).await
            }
            Method::LeaseLeases => {
                self.call(method, body, async |_: pb::LeaseLeasesRequest| self.leases().await).await
            }
            Method::Status => {
                let status = async |_: pb::StatusRequest| self.status().await;
                let mut response = self.call(method, body, status).await;
                add_version(&mut response, &self.options.product_version);
                response
            }
            Method::Alarm => self.call(method, body, async |r| self.alarm(r, guard).await).await,
            Method::MemberList => {
                let list = async |_: pb::MemberListRequest| self.members().await;
                self.call(method, body, list).await
            }
            Method::Defragment => {
                let nothing =
                    async |_: pb::DefragmentRequest| Ok(pb::DefragmentResponse::default());
                self.call(method, body, nothing).await
            }
            Method::AuthStatus => {
                let status = async |_: pb::AuthStatusRequest| self.auth_status().await;
                self.call(method, body, status).await
            }
            Method::HealthCheck => self.call(method, body, async |r| health_check(&r)).await,
            Method::HealthList => {
                let list = async |_: health::HealthListRequest| Ok(health_list());
                self.call(method, body, list).await
            }
            _ => grpc::error_response(unsupported(method)),
        }
    }

    async fn call<Message, Reply>(
        &self,
        method: Method,
        body: RequestBody,
        handler: impl AsyncFnOnce(Message) -> Result<Reply, Status>,
    ) -> Response<ReplyBody>
    where
        Message: prost::Message + prost::Name + Default,
        Reply: prost::Message,
    {
        grpc::unary(body, &self.limits, self.counted(method), handler, grpc::message_response).await
    }

    /// Rejects a write above the request limit, or on protected keys.
    async fn check(
        &self,
        request: &(impl prost::Message + Reach),
        guard: Guard,
    ) -> Result<Permit, Status> {
        let permit = guard.check(&self.front, request).await?;
        if request.encoded_len() + ENVELOPE_BYTES > self.options.request_bytes_max {
            return Err(status::request_too_large());
        }
        Ok(permit)
    }

    pub(super) async fn execute(&self, command: Command) -> Result<Outcome, Status> {
        self.front.execute(command).await.map_err(|error| rejection(&error))
    }

    async fn range(
        &self,
        request: pb::RangeRequest,
        guard: Guard,
    ) -> Result<pb::RangeResponse, Status> {
        let keys = convert::Keys::of(&request);
        let hidden = guard.hidden_keys(&self.front, &request).await?;
        let read = convert::range(request.clone(), hidden)?;
        let result = self.front.range(&read).await.map_err(|error| rejection(&error))?;
        guard.confirm_read(&self.front, &request, hidden).await?;
        Ok(convert::range_reply(self.header(result.revision), result, keys))
    }

    async fn put(&self, request: pb::PutRequest, guard: Guard) -> Result<pb::PutResponse, Status> {
        let Permit { premises, .. } = self.check(&request, guard).await?;
        match execute_if(&self.front, premises, Command::Put(convert::put(request))).await? {
            Outcome::Put(result) => Ok(convert::put_reply(self.header(result.revision), result)),
            outcome => Err(mismatched(&outcome)),
        }
    }

    async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
        guard: Guard,
    ) -> Result<pb::DeleteRangeResponse, Status> {
        let Permit { premises, .. } = self.check(&request, guard).await?;
        let command = Command::DeleteRange(convert::delete_range(request));
        match execute_if(&self.front, premises, command).await? {
            Outcome::DeleteRange(result) => {
                Ok(convert::delete_range_reply(self.header(result.revision), result))
            }
            outcome => Err(mismatched(&outcome)),
        }
    }

    async fn txn(&self, request: pb::TxnRequest, guard: Guard) -> Result<pb::TxnResponse, Status> {
        let reply = convert::Reply::of(&request);
        let hidden = guard.hidden_keys(&self.front, &request).await?;
        let convert::Transaction { request: txn, empty_means_bad_sort } =
            convert::transaction(request.clone(), hidden);
        let result = if txn.is_read_only() {
            let result = self.front.read_txn(&txn).await;
            guard.confirm_read(&self.front, &request, hidden).await?;
            result.map_err(|error| rejection(&error))
        } else {
            let permit = self.check(&request, guard).await?;
            confirm_hidden(hidden, permit.hidden)?;
            match execute_if(&self.front, permit.premises, Command::Txn(txn)).await {
                Ok(Outcome::Txn(result)) => Ok(result),
                Ok(outcome) => Err(mismatched(&outcome)),
                Err(rejected) => Err(rejected),
            }
        };
        match result {
            Ok(result) => Ok(reply.txn(self.header(result.revision), result)),
            Err(rejected) if empty_means_bad_sort && is_key_not_found(&rejected) => {
                Err(status::invalid_sort_option())
            }
            Err(rejected) => Err(rejected),
        }
    }

    async fn compact(
        &self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, Status> {
        match self.execute(Command::Compact(Revision(request.revision))).await? {
            Outcome::Compact { revision } => {
                if request.physical {
                    let removed = self.front.wait_until_removed(Revision(request.revision)).await;
                    removed.map_err(|error| rejection(&error))?;
                }
                Ok(pb::CompactionResponse { header: self.header(revision) })
            }
            outcome => Err(mismatched(&outcome)),
        }
    }

    async fn grant(
        &self,
        request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, Status> {
        let command = Command::LeaseGrant { id: LeaseId(request.id), ttl_s: request.ttl };
        match self.execute(command).await? {
            Outcome::LeaseGrant { id, ttl_s, revision } => Ok(pb::LeaseGrantResponse {
                header: self.header(revision),
                id: id.0,
                ttl: ttl_s,
                error: String::new(),
            }),
            outcome => Err(mismatched(&outcome)),
        }
    }

    async fn revoke(
        &self,
        request: pb::LeaseRevokeRequest,
        guard: Guard,
    ) -> Result<pb::LeaseRevokeResponse, Status> {
        guard.check_lease(&self.front, LeaseId(request.id)).await?;
        match self.execute(Command::LeaseRevoke { id: LeaseId(request.id) }).await? {
            Outcome::LeaseRevoke { revision } => {
                Ok(pb::LeaseRevokeResponse { header: self.header(revision) })
            }
            outcome => Err(mismatched(&outcome)),
        }
    }

    /// The state of a lease; an unknown one has a TTL of -1 instead of an error.
    async fn time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
        guard: Guard,
    ) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        guard.check_lease(&self.front, LeaseId(request.id)).await?;
        let header = self.header(self.revision().await?);
        let unknown =
            pb::LeaseTimeToLiveResponse { header, id: request.id, ttl: -1, ..Default::default() };
        match self.front.lease_status(LeaseId(request.id), request.keys).await {
            Ok(lease) => Ok(pb::LeaseTimeToLiveResponse {
                ttl: lease.remaining_ttl_s,
                granted_ttl: lease.granted_ttl_s,
                keys: lease.keys.into_iter().map(Into::into).collect(),
                ..unknown
            }),
            Err(Error::Rejected(CommandError::LeaseNotFound)) => Ok(unknown),
            Err(error) => Err(rejection(&error)),
        }
    }

    async fn leases(&self) -> Result<pb::LeaseLeasesResponse, Status> {
        let header = self.header(self.revision().await?);
        let leases = self.front.leases().await.map_err(|error| rejection(&error))?;
        let leases = leases.into_iter().map(|id| pb::LeaseStatus { id: id.0 }).collect();
        Ok(pb::LeaseLeasesResponse { header, leases })
    }

    pub(super) async fn revision(&self) -> Result<Revision, Status> {
        let position = self.front.position().await;
        position.map(|position| position.revision).map_err(|error| rejection(&error))
    }
}
