//! Why a request about users and roles, or a request of a user, is rejected.

/// Authentication and authorization errors; the same set as etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// Authentication needs the user root.
    #[error("root user does not exist")]
    RootUserMissing,
    /// Authentication needs the user root with the role root.
    #[error("root user does not have root role")]
    RootRoleMissing,
    /// A user with this name exists.
    #[error("user name already exists")]
    UserExists,
    /// The request has no user, or the name is empty.
    #[error("user name is empty")]
    UserEmpty,
    /// No user has this name.
    #[error("user name not found")]
    UserNotFound,
    /// A role with this name exists.
    #[error("role name already exists")]
    RoleExists,
    /// No role has this name.
    #[error("role name not found")]
    RoleNotFound,
    /// The name of a role is empty.
    #[error("role name is empty")]
    RoleEmpty,
    /// The request has no permission to grant.
    #[error("permission not given")]
    PermissionNotGiven,
    /// The user may not do this.
    #[error("permission denied")]
    PermissionDenied,
    /// The user does not have the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// The range is invalid, or the change would lock out the user root.
    #[error("invalid auth management")]
    InvalidManagement,
    /// The request has an invalid token.
    #[error("invalid auth token")]
    InvalidToken,
    /// Users or roles changed after the token was issued.
    #[error("revision of auth store is old")]
    OldRevision,
}
