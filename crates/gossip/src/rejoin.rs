//! Rejoining with a new identity, after others declared this member dead or saw a later generation.
//!
//! Two members with one advertised address take it from each other, so this is done at a limited rate.

use std::time::Duration;

use crate::identity::MemberId;
use crate::protocol::Protocol;

/// A claim is normal if the clock went back before a restart. More of them are another member.
const CLAIMS_NORMAL: u32 = 2;
/// Claims between two warnings.
const CLAIMS_PER_WARNING: u32 = 60;

/// When this member last took a new identity, and why it may need another one.
#[derive(Default)]
pub(crate) struct Rejoins {
    last: Option<Duration>,
    /// How often another process used this member's address.
    claims: u32,
}

impl Protocol {
    /// When this member may take a new identity, if it needs one.
    pub(crate) fn rejoin_at(&self) -> Option<Duration> {
        self.effects.is_defunct.then(|| self.rejoin_after())
    }

    fn rejoin_after(&self) -> Duration {
        self.rejoins.last.map_or(Duration::ZERO, |at| at + self.timing.probe_interval)
    }

    /// Takes a new identity if the others declared the current one dead.
    pub(crate) fn rejoin_if_dead(&mut self) {
        if self.effects.is_defunct {
            self.rejoin(self.foca.identity().generation);
        }
    }

    /// Takes an identity that wins against this generation, unless the last one is too recent.
    pub(crate) fn rejoin(&mut self, generation: u64) {
        let now = self.effects.now;
        if now < self.rejoin_after() {
            return;
        }
        self.rejoins.last = Some(now);
        let own = self.foca.identity();
        let Some(generation) = generation.checked_add(1) else { return };
        let next = MemberId { generation, ..own.clone() };
        match self.foca.change_identity(next, &mut self.effects) {
            Ok(()) => self.effects.is_defunct = false,
            Err(error) => tracing::warn!(%error, "this member cannot join the gossip again"),
        }
    }

    /// Another process uses this member's address.
    pub(crate) fn count_claim(&mut self) {
        self.rejoins.claims += 1;
        if self.rejoins.claims % CLAIMS_PER_WARNING == CLAIMS_NORMAL {
            tracing::warn!(
                address = self.address(),
                "another member advertises this member's gossip address; give each its own"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::options::Timing;

    #[test]
    fn a_connection_to_itself_is_no_claim() {
        let id = MemberId { address: "a:1".into(), generation: 1 };
        let mut protocol = Protocol::new(id, Timing::default(), Bytes::new(), 1);
        protocol.join(vec!["alias:1".into()]);
        assert_eq!(protocol.advance(Duration::ZERO).len(), 1);
        let greeting = protocol.greet(Duration::ZERO, "alias:1");
        let response = protocol.respond(Duration::ZERO, greeting);
        assert_eq!(protocol.conclude(Duration::ZERO, "alias:1", response), None);
        assert_eq!(protocol.rejoins.claims, 0);
        assert!(protocol.advance(Duration::from_millis(400)).is_empty(), "it is joined");
    }
}
