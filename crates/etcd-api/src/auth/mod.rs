//! etcd's users on this port: which user sends a call, tokens and passwords.
//!
//! The engine keeps users and roles and decides what a user may do. While authentication is off, a
//! call costs only a look at a flag. A call that began while it was off is executed as such.

mod jwt;
mod jwt_keys;
mod passwords;
mod simple;
mod tokens;

use std::ops::Deref;
use std::sync::Arc;

use decube_engine::{Access, Auth, AuthCaller, AuthError, Engine, KeyRange, LeaseId};
use tonic::Status;

pub use self::jwt::{JwtError, JwtOptions};
pub(crate) use self::passwords::{Passwords, decode_hash};
pub(crate) use self::tokens::Tokens;

use crate::access::{Caller, Principal, administers};
use crate::grpc::Method;
use crate::options::ServeOptions;
use crate::status;
use crate::store::Store;

/// The authentication state that all workers share.
pub(crate) struct Users {
    pub(crate) tokens: Tokens,
    pub(crate) passwords: Passwords,
}

impl Users {
    pub(crate) fn open(options: &ServeOptions) -> Result<Self, JwtError> {
        // Half of the workers' number, so that the port stays responsive.
        let threads = options.workers.get().div_ceil(2);
        Ok(Self {
            tokens: Tokens::open(options.auth_token_ttl, options.jwt.as_ref())?,
            passwords: Passwords::new(options.bcrypt_cost, threads),
        })
    }
}

/// The store for one call: with the user, if authentication is on.
pub(crate) enum ForCall<'a> {
    /// Without checks.
    Anyone(&'a Arc<Store>),
    /// With the permissions of a user.
    User(Arc<Store>),
}

impl Deref for ForCall<'_> {
    type Target = Arc<Store>;

    fn deref(&self) -> &Arc<Store> {
        match self {
            Self::Anyone(store) => store,
            Self::User(store) => store,
        }
    }
}

/// The privilege that a method requires, regardless of the request's content.
enum Required {
    Nothing,
    User,
    Root,
}

impl Required {
    fn by(method: Method) -> Self {
        match method {
            Method::Compact
            | Method::Defragment
            | Method::Hash
            | Method::HashKv
            | Method::Snapshot
            | Method::MoveLeader
            | Method::Downgrade
            | Method::MemberAdd
            | Method::MemberRemove
            | Method::MemberUpdate
            | Method::MemberPromote => Self::Root,
            Method::LeaseGrant
            | Method::LeaseKeepAlive
            | Method::LeaseRevoke
            | Method::LeaseTimeToLive
            | Method::LeaseLeases
            | Method::MemberList
            | Method::Alarm
            | Method::Status => Self::User,
            _ => Self::Nothing,
        }
    }
}

impl Store {
    /// The store for a call, after the checks that do not depend on the request.
    pub(crate) fn for_call<'a>(
        self: &'a Arc<Self>,
        method: Method,
        caller: &Caller,
    ) -> Result<ForCall<'a>, Status> {
        if !self.engine.auth_is_enabled() {
            if administers(method) {
                caller.check_administration(self)?;
            }
            return Ok(ForCall::Anyone(self));
        }
        let auth = self.engine.auth();
        let Some(user) = self.identify(&auth, caller) else { return Ok(ForCall::Anyone(self)) };
        let checked = match Required::by(method) {
            Required::Nothing => Ok(()),
            Required::User => auth.check_user(&user),
            Required::Root => auth.check_root(&user),
        };
        checked.map_err(status::auth)?;
        Ok(ForCall::User(Arc::new(self.with_user(Arc::new(user)))))
    }

    /// The store for the next step of a long call. The caller is identified again if users or roles
    /// changed; otherwise the age of its token does not matter.
    pub(crate) fn for_step<'a>(self: &'a Arc<Self>, caller: &Caller) -> ForCall<'a> {
        if !self.engine.auth_is_enabled() {
            return ForCall::Anyone(self);
        }
        let auth = self.engine.auth();
        if self.user.as_ref().is_some_and(|user| user.revision == auth.revision()) {
            return ForCall::Anyone(self);
        }
        match self.identify(&auth, caller) {
            Some(user) => ForCall::User(Arc::new(self.with_user(Arc::new(user)))),
            None => ForCall::Anyone(self),
        }
    }

    /// The name of a caller in the budget of the port. Anonymous callers are unknown, unless the
    /// store is open to them.
    pub(crate) fn user_of(&self, caller: &Caller) -> Option<String> {
        let (protection, principal) = caller.standing(self);
        if principal != Principal::Anonymous {
            return Some(principal.name().to_owned());
        }
        if !self.engine.auth_is_enabled() {
            let anonymous = (!protection.is_on()).then(|| principal.name().to_owned());
            return caller.certified_name().or(anonymous);
        }
        let auth = self.engine.auth();
        match self.identify(&auth, caller) {
            None => Some(Principal::Server.name().to_owned()),
            Some(user) => auth.check_user(&user).is_ok().then_some(user.name),
        }
    }

    /// The user that sends a call; `None` for a server of this store, which may do everything.
    fn identify(&self, auth: &Auth, caller: &Caller) -> Option<AuthCaller> {
        if caller.is_server(auth) {
            return None;
        }
        let invalid = AuthCaller { has_invalid_token: true, ..AuthCaller::default() };
        let certified = || {
            let name = caller.certified_user(auth)?;
            Some(AuthCaller { name, revision: auth.revision(), ..AuthCaller::default() })
        };
        Some(match caller.token() {
            Some(token) => self.users.tokens.verify(auth, token).unwrap_or(invalid),
            None => certified().unwrap_or_default(),
        })
    }

    /// Checks whether the user may read these keys.
    pub(crate) fn check_read(&self, range: &KeyRange) -> Result<(), Status> {
        let Some(user) = &self.user else { return Ok(()) };
        self.engine.auth().check(user, Access::Read, range).map_err(status::auth)
    }

    /// Checks whether the user may read all keys of these leases.
    pub(crate) fn check_leases(&self, leases: &[LeaseId]) -> Result<(), Status> {
        let Some(user) = &self.user else { return Ok(()) };
        self.engine.check_leases(user, leases).map_err(|error| status::rejection(&error))
    }

    /// Rejects an invalid token.
    pub(crate) fn check_token(&self) -> Result<(), Status> {
        match &self.user {
            Some(user) if user.has_invalid_token => Err(status::auth(AuthError::InvalidToken)),
            _ => Ok(()),
        }
    }

    /// Checks whether the user has the role root.
    pub(crate) fn check_root(&self) -> Result<(), Status> {
        let Some(user) = &self.user else { return Ok(()) };
        self.engine.auth().check_root(user).map_err(status::auth)
    }
}

/// The token with which the servers of a store authenticate to each other.
pub(crate) fn proof(auth: &Auth) -> Option<String> {
    let secret = auth.secret();
    (!secret.is_empty()).then(|| simple::encode(secret))
}

/// The same token, for the server that owns the engine; `None` while authentication is off.
#[must_use]
pub fn server_proof(engine: &Engine) -> Option<String> {
    proof(&engine.auth())
}
