//! Calls about members and their versions.

use http::Response;

use super::Router;
use crate::grpc::{self, Method, ReplyBody, RequestBody};
use crate::service;
use crate::status;
use crate::wire::etcdserverpb as pb;

impl Router {
    pub(super) async fn member_unary(
        &self,
        method: Method,
        body: RequestBody,
    ) -> Response<ReplyBody> {
        let store = &*self.store;
        match method {
            Method::MemberList => {
                let response = async |_: pb::MemberListRequest| Ok(service::member_list(store));
                self.call(method, body, response).await
            }
            Method::MemberAdd => {
                self.call(method, body, async |r| service::member_add(store, &r)).await
            }
            Method::MemberRemove => {
                self.call(method, body, async |r| service::member_remove(store, r)).await
            }
            Method::MemberUpdate => {
                self.call(method, body, async |r| service::member_update(store, &r)).await
            }
            Method::MemberPromote => {
                self.call(method, body, async |r| service::member_promote(store, r)).await
            }
            Method::MoveLeader => {
                self.call(method, body, async |r| service::move_leader(store, r)).await
            }
            Method::Downgrade => {
                self.call(method, body, async |r| service::downgrade(store, &r)).await
            }
            _ => grpc::error_response(status::unimplemented(method.name())),
        }
    }
}
