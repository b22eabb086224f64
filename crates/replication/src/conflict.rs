//! A disagreement with another member that only an operator can settle: two primaries, or a standby
//! whose data belongs to another cluster than its primary's.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::dialer::DELAY_MAX;
use crate::wire::Member;

/// The latest conflict. Members dial each other again and again, so one that lasts is seen again.
pub(crate) struct Conflicts {
    /// A conflict that was not seen for this long is over: the other member is gone.
    lasts: Duration,
    latest: Mutex<Option<Conflict>>,
}

struct Conflict {
    member_id: u64,
    cluster_id: u64,
    /// A member that replaced the other one has the same address and another id.
    address: Option<SocketAddr>,
    reason: String,
    /// Describes the other member's log position, so that an operator can choose a primary.
    position: String,
    seen_at: Instant,
    /// The other member is no longer a primary.
    has_ended: bool,
}

impl Conflict {
    fn is_with(&self, other: &Member) -> bool {
        let replaced = self.address.is_some() && self.address == address_of(other);
        self.member_id == other.member_id || replaced
    }
}

impl Conflicts {
    pub(crate) fn new(retry_interval: Duration) -> Self {
        Self { lasts: 3 * DELAY_MAX.max(retry_interval), latest: Mutex::default() }
    }

    /// Records it, and logs it when it is new.
    pub(crate) fn record(&self, other: &Member, reason: &str) {
        let mut latest = self.latest.lock();
        if latest.as_ref().is_none_or(|conflict| conflict.has_ended || conflict.reason != reason) {
            tracing::error!(reason, "conflict with another server: an operator has to decide");
        }
        *latest = Some(Conflict {
            member_id: other.member_id,
            cluster_id: other.cluster_id,
            address: address_of(other),
            reason: reason.to_owned(),
            position: format!("{} is at revision {}", other.name, other.revision),
            seen_at: Instant::now(),
            has_ended: false,
        });
    }

    /// There is no conflict with this member any more.
    pub(crate) fn settle(&self, other: &Member) {
        let mut latest = self.latest.lock();
        if latest.as_ref().is_some_and(|conflict| conflict.is_with(other)) {
            *latest = None;
        }
    }

    /// The other member is no longer a primary, but its data still differs.
    pub(crate) fn end(&self, other: &Member) {
        if let Some(conflict) =
            self.latest.lock().as_mut().filter(|conflict| conflict.is_with(other))
        {
            conflict.has_ended = true;
        }
    }

    /// This member changed, so the comparison with the other one is out of date.
    pub(crate) fn forget(&self) {
        *self.latest.lock() = None;
    }

    pub(crate) fn reason(&self) -> Option<String> {
        let latest = self.latest.lock();
        let lasts =
            |conflict: &&Conflict| !conflict.has_ended && conflict.seen_at.elapsed() < self.lasts;
        latest
            .as_ref()
            .filter(lasts)
            .map(|Conflict { reason, position, .. }| format!("{reason} ({position})"))
    }

    /// The reason, if the other member does not belong to this cluster. Also after the conflict,
    /// because the data still differs.
    pub(crate) fn reason_outside(&self, cluster_id: u64) -> Option<String> {
        let latest = self.latest.lock();
        let is_outside = |conflict: &&Conflict| conflict.cluster_id != cluster_id;
        latest.as_ref().filter(is_outside).map(|conflict| conflict.reason.clone())
    }
}

/// The address of a member's peer port; `None` if it does not distinguish members (0.0.0.0).
fn address_of(member: &Member) -> Option<SocketAddr> {
    let address: SocketAddr = member.replication_address.parse().ok()?;
    (!address.ip().is_unspecified()).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(member_id: u64, address: &str) -> Member {
        let (name, replication_address) = (format!("node-{member_id}"), address.to_owned());
        Member { member_id, name, replication_address, revision: 7, ..Member::default() }
    }

    #[test]
    fn a_conflict_ends_when_that_member_or_its_replacement_has_none() {
        let conflicts = Conflicts::new(Duration::from_secs(1));
        for settled in [member(1, "10.0.0.9:2380"), member(3, "10.0.0.1:2380")] {
            conflicts.record(&member(1, "10.0.0.1:2380"), "two primaries");
            conflicts.settle(&member(2, "10.0.0.2:2380"));
            let reason = conflicts.reason();
            assert_eq!(reason.as_deref(), Some("two primaries (node-1 is at revision 7)"));
            conflicts.settle(&settled);
            assert_eq!(conflicts.reason(), None);
        }
    }

    #[test]
    fn a_conflict_ends_when_it_is_not_seen_again() {
        let conflicts = Conflicts { lasts: Duration::ZERO, ..Conflicts::new(Duration::ZERO) };
        conflicts.record(&member(1, "10.0.0.1:2380"), "two primaries");
        assert_eq!(conflicts.reason(), None);
    }
}
