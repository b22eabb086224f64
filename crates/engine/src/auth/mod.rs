//! etcd's users and roles: their data, changes and permission checks.
//!
//! [`Auth`] is one state of all users and roles. The writer replaces it as a whole, so a reader
//! keeps a consistent one without a lock. A store that never had users has the default.

mod change;
mod error;
mod grants;
mod permit;
mod request;
mod settings;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

pub use self::change::AuthChange;
pub use self::error::AuthError;
pub use self::request::AuthRequest;
pub use self::settings::AuthSettings;

use self::grants::Grants;
use crate::types::{Compare, KeyRange};

/// The name of the user and of the role that may do everything.
pub const ROOT: &str = "root";

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// The bcrypt hash of the password. Empty: no password matches.
    pub password: Bytes,
    /// The user has no password, and authenticates only by a client certificate.
    pub no_password: bool,
    /// The names of the roles, in order.
    pub roles: Vec<String>,
}

impl User {
    /// Whether the user may do everything.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.has_role(ROOT)
    }

    /// Whether the user has this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|name| name == role)
    }
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The name.
    pub name: String,
    /// The role's permissions, ordered by key.
    pub permissions: Vec<Permission>,
}

/// Access to a range of keys, in the notation of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The kind of access.
    pub access: Access,
    /// The keys.
    pub range: KeyRange,
}

/// A kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read and watch.
    Read,
    /// Put and delete.
    Write,
    /// Both.
    ReadWrite,
}

/// The sender of a request, as its token or certificate says. The default is a sender without
/// either.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthCaller {
    /// The name of the user.
    pub name: String,
    /// The revision of the users and roles for which the token is valid; 0 without a user.
    pub revision: u64,
    /// The request has a token that is invalid. It is rejected only after its form was checked.
    pub has_invalid_token: bool,
    /// Commands need no permission.
    pub is_unchecked: bool,
    /// The conditions under which the caller was admitted. If they change, its command is rejected.
    pub premises: Vec<Compare>,
}

/// A snapshot of all users and roles.
#[derive(Debug, Default)]
pub struct Auth {
    settings: AuthSettings,
    users: BTreeMap<String, Arc<User>>,
    roles: BTreeMap<String, Arc<Role>>,
    /// The merged permissions of the users that were checked in this state.
    grants: Mutex<HashMap<String, Arc<Grants>>>,
}

impl Auth {
    /// Whether requests need a user.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.settings.enabled
    }

    /// The number of changes, starting at 1. Independent of the revision of the keys.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.settings.revision
    }

    /// Signs tokens, and identifies the servers of this store to each other. It changes each time
    /// that authentication is enabled; empty while it is off.
    #[must_use]
    pub fn secret(&self) -> &[u8] {
        &self.settings.secret
    }

    /// The user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// The role with this name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(name)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    /// All roles, by name.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.values()
    }

    /// The changes that create this state from the default, in the order of a dump; none for the
    /// default.
    #[must_use]
    pub fn contents(&self) -> Vec<AuthChange> {
        let unused = self.users.is_empty() && self.roles.is_empty();
        if unused && self.settings == AuthSettings::default() {
            return Vec::new();
        }
        let settings = AuthChange::Settings(self.settings.clone());
        let users = self.users().map(|user| AuthChange::User(Arc::clone(user)));
        let roles = self.roles().map(|role| AuthChange::Role(Arc::clone(role)));
        [settings].into_iter().chain(users).chain(roles).collect()
    }
}

impl Clone for Auth {
    /// The merged permissions are left out, because a clone is about to change.
    fn clone(&self) -> Self {
        Self {
            settings: self.settings.clone(),
            users: self.users.clone(),
            roles: self.roles.clone(),
            grants: Mutex::default(),
        }
    }
}
