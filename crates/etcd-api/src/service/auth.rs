//! The Auth service: users, roles and tokens.

use decube_engine::{
    Access, AuthError, AuthRequest, Command, KeyRange, Outcome, Permission, ROOT, User,
};
use tonic::Status;

use super::mismatched;
use crate::auth::decode_hash;
use crate::status;
use crate::store::Store;
use crate::wire::authpb;
use crate::wire::etcdserverpb::{self as pb, ResponseHeader};

/// Executes a change of users or roles, and returns the header of the response.
pub(crate) async fn change_auth(
    store: &Store,
    request: AuthRequest,
) -> Result<Option<ResponseHeader>, Status> {
    match store.execute(Command::Auth(request)).await? {
        Outcome::Auth { revision } => Ok(store.header(revision)),
        outcome => Err(mismatched(&outcome)),
    }
}

/// Whether authentication is on. Everybody may ask.
pub(crate) fn auth_status(store: &Store) -> Result<pb::AuthStatusResponse, Status> {
    store.check_token()?;
    let auth = store.engine.auth();
    Ok(pb::AuthStatusResponse {
        header: current(store),
        enabled: auth.is_enabled(),
        auth_revision: auth.revision(),
    })
}

/// Exchanges a password for a token. Starts again if users change in the meantime.
pub(crate) async fn authenticate(
    store: &Store,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    loop {
        let auth = store.engine.auth();
        if !auth.is_enabled() {
            return Err(status::auth_not_enabled());
        }
        let user = auth.user(&request.name).ok_or_else(status::auth_failed)?;
        if user.no_password {
            return Err(status::no_password_user());
        }
        let (password, hash) = (request.password.clone(), user.password.clone());
        if !store.users.passwords.verify(password, hash).await? {
            return Err(status::auth_failed());
        }
        if store.engine.auth().revision() == auth.revision() {
            let token = store.users.tokens.issue(&auth, user)?;
            return Ok(pb::AuthenticateResponse { header: current(store), token });
        }
    }
}

/// Creates a user. The hash of the password is computed here, whatever the request has.
pub(crate) async fn user_add(
    store: &Store,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    // Before the hash, which costs time.
    store.check_root()?;
    let no_password = request.options.is_some_and(|options| options.no_password);
    let mut user = User { name: request.name, no_password, ..User::default() };
    if !no_password {
        user.password = store.users.passwords.hash(request.password).await?;
    }
    let header = change_auth(store, AuthRequest::AddUser(user)).await?;
    Ok(pb::AuthUserAddResponse { header })
}

/// Replaces a password. As in etcd, an empty one is replaced by the hash in the request.
pub(crate) async fn user_change_password(
    store: &Store,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    store.check_root()?;
    let password = if request.password.is_empty() {
        decode_hash(&request.hashed_password)?
    } else {
        store.users.passwords.hash(request.password).await?
    };
    let change = AuthRequest::ChangePassword { user: request.name, password };
    let header = change_auth(store, change).await?;
    Ok(pb::AuthUserChangePasswordResponse { header })
}

/// The roles of a user. Users may ask about themselves.
pub(crate) fn user_get(
    store: &Store,
    request: &pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    store.check_token()?;
    if store.user.as_ref().is_none_or(|user| user.name != request.name) {
        store.check_root()?;
    }
    let auth = store.engine.auth();
    let user = auth.user(&request.name).ok_or_else(|| status::auth(AuthError::UserNotFound))?;
    Ok(pb::AuthUserGetResponse { header: current(store), roles: user.roles.clone() })
}

pub(crate) fn user_list(store: &Store) -> Result<pb::AuthUserListResponse, Status> {
    store.check_root()?;
    let users = store.engine.auth().users().map(|user| user.name.clone()).collect();
    Ok(pb::AuthUserListResponse { header: current(store), users })
}

/// The permissions of a role. Users may ask about their own roles.
pub(crate) fn role_get(
    store: &Store,
    request: &pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    store.check_token()?;
    let auth = store.engine.auth();
    let user = store.user.as_ref().and_then(|caller| auth.user(&caller.name));
    if user.is_none_or(|user| !user.has_role(&request.role)) {
        store.check_root()?;
    }
    let role = auth.role(&request.role).ok_or_else(|| status::auth(AuthError::RoleNotFound))?;
    let perm = if role.name == ROOT {
        vec![everything()]
    } else {
        role.permissions.iter().map(to_wire).collect()
    };
    Ok(pb::AuthRoleGetResponse { header: current(store), perm })
}

pub(crate) fn role_list(store: &Store) -> Result<pb::AuthRoleListResponse, Status> {
    store.check_root()?;
    let roles = store.engine.auth().roles().map(|role| role.name.clone()).collect();
    Ok(pb::AuthRoleListResponse { header: current(store), roles })
}

/// Grants access to a range of keys.
pub(crate) fn grant(request: pb::AuthRoleGrantPermissionRequest) -> Result<AuthRequest, Status> {
    let permission = request.perm.map(from_wire).transpose()?;
    Ok(AuthRequest::GrantPermission { role: request.name, permission })
}

/// The permission that etcd reports for the role root, which has none of its own.
fn everything() -> authpb::Permission {
    let range_end = b"\0"[..].into();
    let perm_type = authpb::permission::Type::Readwrite as i32;
    authpb::Permission { perm_type, key: bytes::Bytes::new(), range_end }
}

fn to_wire(permission: &Permission) -> authpb::Permission {
    let perm_type = match permission.access {
        Access::Read => authpb::permission::Type::Read,
        Access::Write => authpb::permission::Type::Write,
        Access::ReadWrite => authpb::permission::Type::Readwrite,
    };
    let KeyRange { key, end } = permission.range.clone();
    authpb::Permission { perm_type: perm_type as i32, key, range_end: end }
}

fn from_wire(permission: authpb::Permission) -> Result<Permission, Status> {
    let access = match authpb::permission::Type::try_from(permission.perm_type) {
        Ok(authpb::permission::Type::Read) => Access::Read,
        Ok(authpb::permission::Type::Write) => Access::Write,
        Ok(authpb::permission::Type::Readwrite) => Access::ReadWrite,
        Err(_) => return Err(status::unknown("permission type", permission.perm_type)),
    };
    let range = KeyRange { key: permission.key, end: permission.range_end };
    Ok(Permission { access, range })
}

fn current(store: &Store) -> Option<ResponseHeader> {
    store.header(store.engine.revision())
}
