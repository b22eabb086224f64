//! The revoked client certificates, which the server's process reads from the store
//! (`decube.access.retired_machines`).

use std::collections::HashMap;
use std::future::pending;

use decube_tls::ClientName;
use tokio::sync::watch;

/// By user, the Unix time before which a certificate's validity must not have begun.
#[derive(Clone)]
pub struct Revocations(watch::Sender<HashMap<String, u64>>);

impl Revocations {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(HashMap::new()))
    }

    /// Replaces them all, which also closes open connections.
    pub fn replace(&self, revoked_before_s: HashMap<String, u64>) {
        self.0.send_replace(revoked_before_s);
    }

    /// Returns once a certificate is revoked.
    ///
    /// A server's never is: servers use this port themselves, and a user can have a server's name.
    pub(crate) async fn wait_for(&self, name: Option<&ClientName>) {
        let Some(name) = name.filter(|name| !name.names_host) else { return pending().await };
        let is_revoked = |revoked: &HashMap<String, u64>| {
            revoked.get(&name.user).is_some_and(|before_s| name.not_before_s < *before_s)
        };
        let mut changes = self.0.subscribe();
        // It cannot fail, because `self` is a sender.
        drop(changes.wait_for(is_revoked).await);
    }
}
