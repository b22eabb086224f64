//! Unary calls and ranges.

use std::sync::Arc;

use bytes::Bytes;
use decube_engine::LeaseId;
use http::{HeaderName, HeaderValue, Response};
use http_body::Body;
use tonic::Status;

use super::Router;
use crate::access::{Caller, Reach};
use crate::grpc::{self, Method, ReplyBody, RequestBody};
use crate::metrics::{Call, OpenStream};
use crate::service;
use crate::service::coordination::{self, Steps};
use crate::store::Store;
use crate::wire::etcdserverpb as pb;
use crate::wire::health;

/// Not sent by etcd, so it shows which program responds. Clients ignore unknown metadata.
const VERSION_HEADER: HeaderName = HeaderName::from_static("decube-version");

/// Adds the product's version as a header; the message has the etcd API's version.
pub(crate) fn add_version<B>(response: &mut Response<B>, version: &str) {
    if let Ok(version) = HeaderValue::from_str(version) {
        response.headers_mut().insert(VERSION_HEADER, version);
    }
}

impl Router {
    pub(super) async fn unary(
        &self,
        method: Method,
        body: RequestBody,
        caller: &Caller,
    ) -> Response<ReplyBody> {
        let store = match self.store.for_call(method, caller) {
            Ok(store) => store,
            Err(rejected) => return grpc::error_response(rejected),
        };
        let store = &*store;
        match method {
            Method::Range | Method::RangeStream => {
                self.range_from(store, method, body, caller).await
            }
            Method::Put => {
                let put = async |store: Arc<Store>, r| service::put(&store, r).await;
                self.call_on_keys(store, method, body, caller, put).await
            }
            Method::Txn => {
                let txn = async |store: Arc<Store>, r| service::txn(&store, r).await;
                self.call_on_keys(store, method, body, caller, txn).await
            }
            // Other calls are rare. They are boxed so that their state does not enlarge the futures
            // of frequent calls.
            _ => Box::pin(self.rare_unary(store, method, body, caller)).await,
        }
    }

    /// Handles a range from the data of this member.
    pub(super) async fn range<B>(
        &self,
        method: Method,
        body: B,
        caller: &Caller,
    ) -> Response<ReplyBody>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        match self.store.for_call(method, caller) {
            Ok(store) => self.range_from(&store, method, body, caller).await,
            Err(rejected) => grpc::error_response(rejected),
        }
    }

    async fn range_from<B>(
        &self,
        store: &Arc<Store>,
        method: Method,
        body: B,
        caller: &Caller,
    ) -> Response<ReplyBody>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let (call, limits) = (self.counted(method), &self.store.limits);
        if method == Method::Range {
            let read = async |store: Arc<Store>, r| service::range(&store, r);
            let handler = async |r| caller.execute(store, r, read).await;
            return grpc::unary(body, limits, call, handler, grpc::range_response).await;
        }
        // All chunks are of one revision, from before the second check.
        let read = async |store: Arc<Store>, r| service::range_stream(&store, r);
        let handler = async |r| caller.execute(store, r, read).await;
        let respond = |chunks, _: Call<'_>| {
            grpc::chunked_response(chunks, OpenStream::new(&self.counters, method))
        };
        grpc::unary(body, limits, call, handler, respond).await
    }

    async fn rare_unary(
        &self,
        store: &Arc<Store>,
        method: Method,
        body: RequestBody,
        caller: &Caller,
    ) -> Response<ReplyBody> {
        match method {
            Method::DeleteRange => {
                let delete = async |store: Arc<Store>, r| service::delete_range(&store, r).await;
                self.call_on_keys(store, method, body, caller, delete).await
            }
            Method::Compact => {
                self.call(method, body, async |r| service::compact(store, r).await).await
            }
            Method::LeaseGrant => {
                self.call(method, body, async |r| service::lease_grant(store, r).await).await
            }
            Method::LeaseRevoke => {
                let revoke = async |r: pb::LeaseRevokeRequest| {
                    caller.check_lease(store, LeaseId(r.id))?;
                    service::lease_revoke(store, r).await
                };
                self.call(method, body, revoke).await
            }
            Method::LeaseTimeToLive => {
                let describe = async |r: pb::LeaseTimeToLiveRequest| {
                    let lease = service::lease_time_to_live(store, &r)?;
                    caller.check_lease(store, LeaseId(r.id))?;
                    Ok(lease)
                };
                self.call(method, body, describe).await
            }
            Method::LeaseLeases => {
                let handler = async |_: pb::LeaseLeasesRequest| service::lease_leases(store);
                self.call(method, body, handler).await
            }
            Method::Alarm => {
                self.call(method, body, async |r| service::alarm(store, caller, r).await).await
            }
            Method::Status => {
                let handler = async |_: pb::StatusRequest| Ok(service::member_status(store));
                let mut response = self.call(method, body, handler).await;
                add_version(&mut response, &store.options.product_version);
                response
            }
            Method::Defragment => {
                self.call(method, body, async |_: pb::DefragmentRequest| Ok(service::defragment()))
                    .await
            }
            Method::Hash => {
                self.call(method, body, async |_: pb::HashRequest| service::hash(store)).await
            }
            Method::HashKv => self.call(method, body, async |r| service::hash_kv(store, r)).await,
            Method::HealthCheck => {
                self.call(method, body, async |r| service::health_check(&r)).await
            }
            Method::HealthList => {
                let handler = async |_: health::HealthListRequest| Ok(service::health_list());
                self.call(method, body, handler).await
            }
            _ if method.is_auth_method() => self.auth(method, body, store).await,
            _ => self.coordinate(store, method, body, caller).await,
        }
    }

    /// Handles calls of the Lock and Election services.
    async fn coordinate(
        &self,
        store: &Arc<Store>,
        method: Method,
        body: RequestBody,
        caller: &Caller,
    ) -> Response<ReplyBody> {
        let steps = Steps { store, caller, draining: &self.draining };
        match method {
            Method::Lock => {
                self.call(method, body, async |r| coordination::lock(steps, r).await).await
            }
            Method::Unlock => {
                self.call(method, body, async |r| coordination::unlock(steps, r).await).await
            }
            Method::Campaign => {
                self.call(method, body, async |r| coordination::campaign(steps, r).await).await
            }
            Method::Proclaim => {
                self.call(method, body, async |r| coordination::proclaim(steps, r).await).await
            }
            Method::Leader => {
                self.call(method, body, async |r| coordination::leader(steps, r).await).await
            }
            Method::Resign => {
                self.call(method, body, async |r| coordination::resign(steps, r).await).await
            }
            _ => self.member_unary(method, body).await,
        }
    }

    /// Handles a call that names keys.
    async fn call_on_keys<Message, Reply>(
        &self,
        store: &Arc<Store>,
        method: Method,
        body: RequestBody,
        caller: &Caller,
        handler: impl AsyncFnOnce(Arc<Store>, Message) -> Result<Reply, Status>,
    ) -> Response<ReplyBody>
    where
        Message: prost::Message + prost::Name + Default + Reach,
        Reply: prost::Message,
    {
        self.call(method, body, async |r| caller.execute(store, r, handler).await).await
    }

    pub(super) async fn call<Message, Reply>(
        &self,
        method: Method,
        body: RequestBody,
        handler: impl AsyncFnOnce(Message) -> Result<Reply, Status>,
    ) -> Response<ReplyBody>
    where
        Message: prost::Message + prost::Name + Default,
        Reply: prost::Message,
    {
        let (limits, call) = (&self.store.limits, self.counted(method));
        grpc::unary(body, limits, call, handler, grpc::message_response).await
    }
}
