//! Whether a connection has an authenticated session.
//!
//! The number of connections is limited, so a connection without a session must end.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// The sessions of one connection.
#[derive(Clone, Default)]
pub(crate) struct Presence(watch::Sender<Sessions>);

#[derive(Clone, Copy, Debug, Default)]
struct Sessions {
    running: usize,
    begun: bool,
}

/// An authenticated session, until dropped.
pub(crate) struct SessionProof(Presence);

impl Presence {
    /// The dialer of a session is authenticated.
    pub(crate) fn prove(&self) -> SessionProof {
        self.0.send_modify(|sessions| {
            sessions.running += 1;
            sessions.begun = true;
        });
        SessionProof(self.clone())
    }

    pub(crate) fn was_proven(&self) -> bool {
        self.0.borrow().begun
    }

    /// Returns when there has been no session for `patience`.
    pub(crate) async fn end(&self, patience: Duration) {
        let mut sessions = self.0.subscribe();
        loop {
            let begun = timeout(patience, sessions.wait_for(|now| now.running > 0)).await.is_ok();
            if !begun || sessions.wait_for(|now| now.running == 0).await.is_err() {
                return;
            }
        }
    }
}

impl Drop for SessionProof {
    fn drop(&mut self) {
        self.0.0.send_modify(|sessions| sessions.running -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_ends_when_it_had_no_session_for_a_while() {
        let patience = Duration::from_millis(10);
        let presence = Presence::default();
        let watched = presence.clone();
        let ended = tokio::spawn(async move { watched.end(patience).await });
        let proven = presence.prove();
        let mut ended = std::pin::pin!(ended);
        assert!(timeout(patience * 5, &mut ended).await.is_err(), "it has one");
        drop(proven);
        ended.await.expect("it ends");
        assert!(presence.was_proven());
    }
}
