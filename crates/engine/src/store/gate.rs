//! The write gate: the member's role, and whether it accepts writes.

use std::sync::atomic::Ordering;

use super::Core;
use crate::role::{MemberRole, Role};

/// Reasons to reject writes. One is enough.
mod closed {
    /// The role, or a log that has not reached the member's term yet.
    pub(super) const BY_ROLE: u8 = 1;
    /// [`super::Core::close_gate`], until the role is set again.
    pub(super) const BY_HAND: u8 = 2;
}

impl Core {
    pub(crate) fn member_role(&self) -> MemberRole {
        self.member_role.lock().clone()
    }

    /// Whether commands are accepted now.
    pub(crate) fn takes_writes(&self) -> bool {
        self.gate.load(Ordering::SeqCst) == 0
    }

    /// Stops accepting writes until the writer has set the new role.
    pub(crate) fn close_gate(&self) {
        self.gate.fetch_or(closed::BY_HAND, Ordering::SeqCst);
    }

    /// Accepts writes again, if the role allows it.
    pub(crate) fn open_gate(&self) {
        self.gate.fetch_and(!closed::BY_HAND, Ordering::SeqCst);
        self.begin_leases();
    }

    /// Applies a durable role. A promoted member accepts writes only after its log has reached its
    /// term.
    pub(crate) fn set_role(&self, member_role: &MemberRole) {
        *self.member_role.lock() = member_role.clone();
        // In one step, so that a member that becomes a standby accepts no write in between.
        let gate = if self.role_takes_writes() { 0 } else { closed::BY_ROLE };
        self.gate.store(gate, Ordering::SeqCst);
        self.begin_leases();
    }

    /// Updates the gate and the leases after the state was replaced. A gate that was closed by
    /// [`Core::close_gate`] stays closed.
    pub(crate) fn refresh_role(&self) {
        if self.role_takes_writes() {
            self.gate.fetch_and(!closed::BY_ROLE, Ordering::SeqCst);
        } else {
            self.gate.fetch_or(closed::BY_ROLE, Ordering::SeqCst);
        }
        self.begin_leases();
    }

    fn role_takes_writes(&self) -> bool {
        let member_role = self.member_role();
        member_role.role != Role::Standby && member_role.term() <= self.term()
    }

    /// Gives every lease its full TTL, as etcd does after an election: no client could renew it
    /// before the store was opened, its state was replaced or its role changed.
    fn begin_leases(&self) {
        let (now, wall) = (self.lease_clock.now(), self.clock.wall());
        self.state.write().change(|state| state.leases.renew_all(now, wall));
        self.expiry.clear();
        if self.takes_writes() {
            for (id, deadline) in self.lease_deadlines() {
                self.expiry.watch(id, deadline);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64};
    use std::thread;

    use super::*;
    use crate::format::StoreIds;
    use crate::options::{Options, Storage};
    use crate::state::State;

    /// If the gate can open by mistake, it happens within a few of these changes.
    const CHANGES: u64 = 50_000;

    #[test]
    fn a_closed_gate_stays_closed_until_the_role_closes_it() {
        let options = Options::new(Storage::Memory);
        let core = Core::new(State::new(), StoreIds::random(), 1, &options);
        let member_role = |role| MemberRole { role, ..MemberRole::default() };
        // Odd while the gate must be closed.
        let turn = AtomicU64::new(0);
        let (looked, done) = (AtomicBool::new(false), AtomicBool::new(false));
        thread::scope(|scope| {
            let watching = scope.spawn(|| {
                while !done.load(Ordering::SeqCst) {
                    let before = turn.load(Ordering::SeqCst);
                    let open = core.takes_writes();
                    if before % 2 == 1 && turn.load(Ordering::SeqCst) == before {
                        assert!(!open, "the gate was open in turn {before}");
                        looked.store(true, Ordering::SeqCst);
                    }
                }
            });
            let enough = || turn.load(Ordering::SeqCst) > CHANGES && looked.load(Ordering::SeqCst);
            while !enough() && !watching.is_finished() {
                core.set_role(&member_role(Role::Primary));
                core.close_gate();
                turn.fetch_add(1, Ordering::SeqCst);
                core.set_role(&member_role(Role::Standby));
                turn.fetch_add(1, Ordering::SeqCst);
            }
            done.store(true, Ordering::SeqCst);
        });
    }
}
