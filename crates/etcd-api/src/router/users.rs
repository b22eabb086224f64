//! Calls of the Auth service.

use decube_engine::{AuthRequest, KeyRange};
use http::Response;

use super::Router;
use crate::grpc::{self, Method, ReplyBody, RequestBody};
use crate::service::{self, change_auth};
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;

impl Router {
    /// Handles a call about users, roles and tokens.
    pub(super) async fn auth(
        &self,
        method: Method,
        body: RequestBody,
        store: &Store,
    ) -> Response<ReplyBody> {
        match method {
            Method::AuthEnable => {
                let enable = async |_: pb::AuthEnableRequest| {
                    let header = change_auth(store, AuthRequest::Enable).await?;
                    Ok(pb::AuthEnableResponse { header })
                };
                self.call(method, body, enable).await
            }
            Method::AuthDisable => {
                let disable = async |_: pb::AuthDisableRequest| {
                    let header = change_auth(store, AuthRequest::Disable).await?;
                    Ok(pb::AuthDisableResponse { header })
                };
                self.call(method, body, disable).await
            }
            Method::AuthStatus => {
                let response = async |_: pb::AuthStatusRequest| service::auth_status(store);
                self.call(method, body, response).await
            }
            Method::Authenticate => {
                let authenticate = async |r| service::authenticate(store, r).await;
                self.call(method, body, authenticate).await
            }
            _ if method.name().starts_with("Role") => self.roles(method, body, store).await,
            _ => self.users(method, body, store).await,
        }
    }

    async fn users(&self, method: Method, body: RequestBody, store: &Store) -> Response<ReplyBody> {
        match method {
            Method::UserAdd => {
                self.call(method, body, async |r| service::user_add(store, r).await).await
            }
            Method::UserGet => {
                self.call(method, body, async |r| service::user_get(store, &r)).await
            }
            Method::UserList => {
                let response = async |_: pb::AuthUserListRequest| service::user_list(store);
                self.call(method, body, response).await
            }
            Method::UserDelete => {
                let delete = async |r: pb::AuthUserDeleteRequest| {
                    let header = change_auth(store, AuthRequest::DeleteUser(r.name)).await?;
                    Ok(pb::AuthUserDeleteResponse { header })
                };
                self.call(method, body, delete).await
            }
            Method::UserChangePassword => {
                let change = async |r| service::user_change_password(store, r).await;
                self.call(method, body, change).await
            }
            Method::UserGrantRole => {
                let grant = async |r: pb::AuthUserGrantRoleRequest| {
                    let request = AuthRequest::GrantRole { user: r.user, role: r.role };
                    let header = change_auth(store, request).await?;
                    Ok(pb::AuthUserGrantRoleResponse { header })
                };
                self.call(method, body, grant).await
            }
            Method::UserRevokeRole => {
                let revoke = async |r: pb::AuthUserRevokeRoleRequest| {
                    let request = AuthRequest::RevokeRole { user: r.name, role: r.role };
                    let header = change_auth(store, request).await?;
                    Ok(pb::AuthUserRevokeRoleResponse { header })
                };
                self.call(method, body, revoke).await
            }
            _ => grpc::error_response(status::unimplemented(method.name())),
        }
    }

    async fn roles(&self, method: Method, body: RequestBody, store: &Store) -> Response<ReplyBody> {
        match method {
            Method::RoleAdd => {
                let add = async |r: pb::AuthRoleAddRequest| {
                    let header = change_auth(store, AuthRequest::AddRole(r.name)).await?;
                    Ok(pb::AuthRoleAddResponse { header })
                };
                self.call(method, body, add).await
            }
            Method::RoleGet => {
                self.call(method, body, async |r| service::role_get(store, &r)).await
            }
            Method::RoleList => {
                let response = async |_: pb::AuthRoleListRequest| service::role_list(store);
                self.call(method, body, response).await
            }
            Method::RoleDelete => {
                let delete = async |r: pb::AuthRoleDeleteRequest| {
                    let header = change_auth(store, AuthRequest::DeleteRole(r.role)).await?;
                    Ok(pb::AuthRoleDeleteResponse { header })
                };
                self.call(method, body, delete).await
            }
            Method::RoleGrantPermission => {
                let grant = async |r| {
                    let header = change_auth(store, service::grant(r)?).await?;
                    Ok(pb::AuthRoleGrantPermissionResponse { header })
                };
                self.call(method, body, grant).await
            }
            Method::RoleRevokePermission => {
                let revoke = async |r: pb::AuthRoleRevokePermissionRequest| {
                    let range = KeyRange { key: r.key, end: r.range_end };
                    let request = AuthRequest::RevokePermission { role: r.role, range };
                    let header = change_auth(store, request).await?;
                    Ok(pb::AuthRoleRevokePermissionResponse { header })
                };
                self.call(method, body, revoke).await
            }
            _ => grpc::error_response(status::unimplemented(method.name())),
        }
    }
}
