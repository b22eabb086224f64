//! The settings that belong to users and roles.

use bytes::Bytes;
use rustix::rand::{GetRandomFlags, getrandom};

use super::AuthChange;

const SECRET_BYTES: usize = 32;

/// Whether authentication is enabled, with the auth revision and the token secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSettings {
    /// See [`super::Auth::is_enabled`].
    pub enabled: bool,
    /// See [`super::Auth::revision`].
    pub revision: u64,
    /// See [`super::Auth::secret`]. Snapshots do not contain it, and a restore creates a new one.
    pub secret: Bytes,
}

impl AuthSettings {
    /// Settings with a new secret, if authentication is enabled.
    #[must_use]
    pub fn new(enabled: bool, revision: u64) -> Self {
        let secret = if enabled { new_secret() } else { Bytes::new() };
        Self { enabled, revision: revision.max(1), secret }
    }
}

impl Default for AuthSettings {
    fn default() -> Self {
        Self { enabled: false, revision: 1, secret: Bytes::new() }
    }
}

impl AuthChange {
    /// Leaves the secret out, for a dump that others may read.
    pub(crate) fn without_secret(self) -> Self {
        match self {
            Self::Settings(settings) => {
                Self::Settings(AuthSettings { secret: Bytes::new(), ..settings })
            }
            other => other,
        }
    }

    /// Replaces the secret, for a store that continues from a dump.
    pub(crate) fn with_new_secret(self) -> Self {
        match self {
            Self::Settings(AuthSettings { enabled, revision, .. }) => {
                Self::Settings(AuthSettings::new(enabled, revision))
            }
            other => other,
        }
    }
}

fn new_secret() -> Bytes {
    let mut secret = [0; SECRET_BYTES];
    let read = getrandom(&mut secret, GetRandomFlags::empty());
    assert_eq!(read, Ok(SECRET_BYTES), "the operating system has random numbers");
    Bytes::copy_from_slice(&secret)
}
