//! Permission checks.

use std::sync::Arc;

use bytes::Bytes;

use super::grants::Grants;
use super::{Access, Auth, AuthCaller, AuthError};
use crate::types::KeyRange;

impl Auth {
    /// Checks access to a range of keys.
    pub fn check(
        &self,
        caller: &AuthCaller,
        access: Access,
        range: &KeyRange,
    ) -> Result<(), AuthError> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.check_user(caller)?;
        if caller.revision < self.revision() {
            return Err(AuthError::OldRevision);
        }
        let user = self.user(&caller.name).ok_or(AuthError::PermissionDenied)?;
        if user.is_root() || self.grants_of(&caller.name).permit(access, range) {
            Ok(())
        } else {
            Err(AuthError::PermissionDenied)
        }
    }

    /// Checks that a caller may write a set of keys, of which `first_from` returns the first at or
    /// after its argument. Only one key in each permitted interval is read.
    pub(crate) fn check_writes<'a>(
        &self,
        caller: &AuthCaller,
        first_from: impl Fn(&[u8]) -> Option<&'a [u8]>,
    ) -> Result<(), AuthError> {
        let mut unchecked = Some(Bytes::new());
        while let Some(key) = unchecked.as_deref().and_then(&first_from) {
            let range = KeyRange { key: Bytes::copy_from_slice(key), end: Bytes::new() };
            self.check(caller, Access::Write, &range)?;
            let successor = Bytes::from([key, b"\0"].concat());
            unchecked = self.grants_of(&caller.name).first_unwritable(&successor);
        }
        Ok(())
    }

    /// Rejects an invalid token, even if the request needs no permission.
    pub fn check_token(&self, caller: &AuthCaller) -> Result<(), AuthError> {
        if self.is_enabled() && caller.has_invalid_token {
            return Err(AuthError::InvalidToken);
        }
        Ok(())
    }

    /// Checks whether the request has a user.
    pub fn check_user(&self, caller: &AuthCaller) -> Result<(), AuthError> {
        match caller {
            _ if !self.is_enabled() => Ok(()),
            AuthCaller { has_invalid_token: true, .. } => Err(AuthError::InvalidToken),
            AuthCaller { revision: 0, .. } => Err(AuthError::UserEmpty),
            _ => Ok(()),
        }
    }

    /// Checks whether the caller has the role root.
    pub fn check_root(&self, caller: &AuthCaller) -> Result<(), AuthError> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.check_user(caller)?;
        let user = self.user(&caller.name).ok_or(AuthError::UserNotFound)?;
        if user.is_root() { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }

    /// Merges the permissions of a user once for each state.
    fn grants_of(&self, name: &str) -> Arc<Grants> {
        let mut grants = self.grants.lock();
        if let Some(cached) = grants.get(name) {
            return Arc::clone(cached);
        }
        let merged = self.user(name).map_or_default(|user| Grants::of(self, user));
        let merged = Arc::new(merged);
        grants.insert(name.to_owned(), Arc::clone(&merged));
        merged
    }
}
