//! Requests that change users and roles, evaluated like etcd's auth store does.

use std::sync::Arc;

use bytes::Bytes;

use super::{Auth, AuthChange, AuthError, AuthSettings, Permission, ROOT, Role, User};
use crate::types::KeyRange;

/// A change that a client requests. Passwords are bcrypt hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthRequest {
    /// Requires a user for all requests.
    Enable,
    /// Accepts requests without a user again.
    Disable,
    /// Creates a user.
    AddUser(User),
    /// Deletes a user.
    DeleteUser(String),
    /// Replaces the password, unless the user has none.
    ChangePassword { user: String, password: Bytes },
    /// Grants a role to a user. Has no effect if the user has it.
    GrantRole { user: String, role: String },
    /// Takes a role from a user.
    RevokeRole { user: String, role: String },
    /// Creates a role without permissions.
    AddRole(String),
    /// Deletes a role, and takes it from all users.
    DeleteRole(String),
    /// Adds a permission to a role, or changes the access to the same range.
    GrantPermission { role: String, permission: Option<Permission> },
    /// Removes the permissions for exactly this range.
    RevokePermission { role: String, range: KeyRange },
    /// Replaces all users, roles and settings.
    Install { enabled: bool, revision: u64, users: Vec<User>, roles: Vec<Role> },
}

type PlanResult = Result<Vec<AuthChange>, AuthError>;

impl Auth {
    /// The changes that a request leads to; empty if it has no effect.
    pub(crate) fn plan(&self, request: &AuthRequest) -> PlanResult {
        let mut changes = match request {
            AuthRequest::Enable => return self.plan_enable(),
            AuthRequest::Disable if !self.is_enabled() => return Ok(Vec::new()),
            AuthRequest::Disable => {
                let settings = AuthSettings::new(false, self.revision() + 1);
                return Ok(vec![AuthChange::Settings(settings)]);
            }
            AuthRequest::Install { enabled, revision, users, roles } => {
                return Ok(install(*enabled, *revision, users, roles));
            }
            AuthRequest::AddUser(user) => self.plan_add_user(user)?,
            AuthRequest::DeleteUser(name) => self.plan_delete_user(name)?,
            AuthRequest::ChangePassword { user, password } => {
                let mut user = User::clone(self.user(user).ok_or(AuthError::UserNotFound)?);
                user.password = if user.no_password { Bytes::new() } else { password.clone() };
                vec![AuthChange::User(user.into())]
            }
            AuthRequest::GrantRole { user, role } => self.plan_grant_role(user, role)?,
            AuthRequest::RevokeRole { user, role } => self.plan_revoke_role(user, role)?,
            AuthRequest::AddRole(name) => self.plan_add_role(name)?,
            AuthRequest::DeleteRole(name) => self.plan_delete_role(name)?,
            AuthRequest::GrantPermission { role, permission } => {
                self.plan_grant_permission(role, permission.as_ref())?
            }
            AuthRequest::RevokePermission { role, range } => {
                let mut role = Role::clone(self.role(role).ok_or(AuthError::RoleNotFound)?);
                let before = role.permissions.len();
                role.permissions.retain(|permission| permission.range != *range);
                if role.permissions.len() == before {
                    return Err(AuthError::PermissionNotGranted);
                }
                vec![AuthChange::Role(role.into())]
            }
        };
        if !changes.is_empty() {
            let settings = AuthSettings { revision: self.revision() + 1, ..self.settings.clone() };
            changes.push(AuthChange::Settings(settings));
        }
        Ok(changes)
    }

    /// Unlike every other change, this one does not raise the revision (as in etcd).
    fn plan_enable(&self) -> PlanResult {
        if self.is_enabled() {
            return Ok(Vec::new());
        }
        let root = self.user(ROOT).ok_or(AuthError::RootUserMissing)?;
        if !root.is_root() {
            return Err(AuthError::RootRoleMissing);
        }
        Ok(vec![AuthChange::Settings(AuthSettings::new(true, self.revision()))])
    }

    fn plan_add_user(&self, user: &User) -> PlanResult {
        if user.name.is_empty() {
            return Err(AuthError::UserEmpty);
        }
        if self.user(&user.name).is_some() {
            return Err(AuthError::UserExists);
        }
        Ok(vec![AuthChange::User(user.clone().into())])
    }

    fn plan_delete_user(&self, name: &str) -> PlanResult {
        if self.is_enabled() && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.user(name).ok_or(AuthError::UserNotFound)?;
        Ok(vec![AuthChange::UserDeleted(name.to_owned())])
    }

    /// The role root can be granted before it is created.
    fn plan_grant_role(&self, user: &str, role: &str) -> PlanResult {
        let mut user = User::clone(self.user(user).ok_or(AuthError::UserNotFound)?);
        if role != ROOT && self.role(role).is_none() {
            return Err(AuthError::RoleNotFound);
        }
        if user.has_role(role) {
            return Ok(Vec::new());
        }
        user.roles.push(role.to_owned());
        user.roles.sort_unstable();
        Ok(vec![AuthChange::User(user.into())])
    }

    fn plan_revoke_role(&self, user: &str, role: &str) -> PlanResult {
        if self.is_enabled() && user == ROOT && role == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let mut user = User::clone(self.user(user).ok_or(AuthError::UserNotFound)?);
        if !user.has_role(role) {
            return Err(AuthError::RoleNotGranted);
        }
        user.roles.retain(|name| name != role);
        Ok(vec![AuthChange::User(user.into())])
    }

    fn plan_add_role(&self, name: &str) -> PlanResult {
        if name.is_empty() {
            return Err(AuthError::RoleEmpty);
        }
        if self.role(name).is_some() {
            return Err(AuthError::RoleExists);
        }
        let role = Role { name: name.to_owned(), permissions: Vec::new() };
        Ok(vec![AuthChange::Role(role.into())])
    }

    fn plan_delete_role(&self, name: &str) -> PlanResult {
        if self.is_enabled() && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.role(name).ok_or(AuthError::RoleNotFound)?;
        Ok(vec![AuthChange::RoleDeleted(name.to_owned())])
    }

    /// Only the first permission for a key is compared with the new one, so a second range from the
    /// same key may be listed twice (as in etcd).
    fn plan_grant_permission(&self, role: &str, permission: Option<&Permission>) -> PlanResult {
        let permission = permission.ok_or(AuthError::PermissionNotGiven)?;
        if !is_valid(&permission.range) {
            return Err(AuthError::InvalidManagement);
        }
        let mut role = Role::clone(self.role(role).ok_or(AuthError::RoleNotFound)?);
        let first =
            role.permissions.iter_mut().find(|existing| existing.range.key >= permission.range.key);
        if let Some(existing) = first.filter(|existing| existing.range == permission.range) {
            existing.access = permission.access;
        } else {
            role.permissions.push(permission.clone());
            role.permissions.sort_by(|a, b| a.range.key.cmp(&b.range.key));
        }
        Ok(vec![AuthChange::Role(role.into())])
    }
}

fn install(enabled: bool, revision: u64, users: &[User], roles: &[Role]) -> Vec<AuthChange> {
    let users = users.iter().map(|user| AuthChange::User(Arc::new(user.clone())));
    let roles = roles.iter().map(|role| AuthChange::Role(Arc::new(role.clone())));
    let settings = AuthChange::Settings(AuthSettings::new(enabled, revision));
    [AuthChange::Cleared].into_iter().chain(users).chain(roles).chain([settings]).collect()
}

/// Whether a permission can have this range.
fn is_valid(range: &KeyRange) -> bool {
    let KeyRange { key, end } = range;
    !key.is_empty() && (end.is_empty() || end.as_ref() == b"\0" || key < end)
}
