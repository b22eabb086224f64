//! Password hashing, on a separate thread pool so that it does not block the port.

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::status;

/// bcrypt uses no more bytes of a password. etcd rejects longer ones.
const PASSWORD_BYTES_MAX: usize = 72;

/// Requests that may wait for a thread. A hash takes about 60 ms.
const WAITING_MAX: usize = 1_000;

/// Computes hashes, a few at a time.
pub(crate) struct Passwords {
    cost: u32,
    threads: Semaphore,
    waiting: Semaphore,
}

impl Passwords {
    /// `threads` hashes are computed at the same time.
    pub(crate) fn new(cost: u32, threads: usize) -> Self {
        let waiting = Semaphore::new(WAITING_MAX);
        Self { cost, threads: Semaphore::new(threads), waiting }
    }

    /// The hash of a new password, as etcd stores it.
    pub(crate) async fn hash(&self, password: String) -> Result<Bytes, Status> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Status::unknown("bcrypt: password length exceeds 72 bytes"));
        }
        let cost = self.cost;
        let hashed = self.run(move || {
            let mut salt = [0; 16];
            SystemRandom::new().fill(&mut salt).ok()?;
            let parts = bcrypt::hash_with_salt(password, cost, salt).ok()?;
            Some(parts.format_for_version(bcrypt::Version::TwoA).into())
        });
        hashed.await?.ok_or_else(|| Status::unknown("the password cannot be hashed"))
    }

    /// Whether a password has this hash.
    pub(crate) async fn verify(&self, password: String, hash: Bytes) -> Result<bool, Status> {
        self.run(move || {
            let hash = std::str::from_utf8(&hash).unwrap_or_default();
            bcrypt::verify(password, hash).unwrap_or(false)
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let _permit = self.waiting.try_acquire().map_err(|_full| status::too_many_requests())?;
        let _thread = self.threads.acquire().await.map_err(|_closed| status::stopped())?;
        spawn_blocking(work).await.map_err(|_stopped| status::stopped())
    }
}

/// A hash that a client computed, in etcd's encoding.
pub(crate) fn decode_hash(hash: &str) -> Result<Bytes, Status> {
    STANDARD.decode(hash).map(Bytes::from).map_err(|_invalid| status::no_password_user())
}
