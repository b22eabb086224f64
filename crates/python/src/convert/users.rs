//! Reads etcd's users and roles, in the form in which a dump's decoder returns them.

use decube_engine::{Access, AuthRequest, AuthRole, KeyRange, Permission, User};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// The name, the password's hash, whether it has no password, and the roles.
pub(crate) type UserFields = (String, Vec<u8>, bool, Vec<String>);
/// The name, and the access, key and range end of each permission.
pub(crate) type RoleFields = (String, Vec<(String, Vec<u8>, Vec<u8>)>);

/// Returns the request that replaces all users and roles.
pub(crate) fn read_users(
    (enabled, revision): (bool, u64),
    users: Vec<UserFields>,
    roles: Vec<RoleFields>,
) -> PyResult<AuthRequest> {
    let users = users.into_iter().map(|(name, password, no_password, roles)| User {
        name,
        password: password.into(),
        no_password,
        roles,
    });
    let roles = roles.into_iter().map(read_role).collect::<PyResult<_>>()?;
    Ok(AuthRequest::Install { enabled, revision, users: users.collect(), roles })
}

fn read_role((name, permissions): RoleFields) -> PyResult<AuthRole> {
    let permissions = permissions.into_iter().map(|(access, key, end)| {
        let access = match access.as_str() {
            "read" => Access::Read,
            "write" => Access::Write,
            "readwrite" => Access::ReadWrite,
            other => return Err(PyValueError::new_err(format!("unknown access {other}"))),
        };
        Ok(Permission { access, range: KeyRange { key: key.into(), end: end.into() } })
    });
    Ok(AuthRole { name, permissions: permissions.collect::<PyResult<_>>()? })
}
