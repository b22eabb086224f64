//! The side effects of a group commit, passed to other threads after it is published.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::queue::Work;
use super::tally::Tally;
use crate::entry::Entry;
use crate::state::State;
use crate::store::Core;
use crate::types::{LeaseId, Revision};

/// The side effects of a group commit.
#[derive(Default)]
pub(crate) struct Effects {
    commands: u64,
    pub(super) compactions: Vec<Revision>,
    granted: Vec<(LeaseId, Duration)>,
    ended: Vec<LeaseId>,
    /// Completed expiries, each with the new deadline if the lease was renewed in time.
    pub(super) expiries: Vec<(LeaseId, Option<Duration>)>,
    pub(super) tally: Tally,
}

impl Effects {
    pub(super) fn note(&mut self, work: &Work, entry: Option<&Entry>, state: &State) {
        let deadline = |id| state.leases.live(id).map(|lease| lease.deadline);
        self.commands += u64::from(matches!(work, Work::Command(..)));
        if let Work::Expire(id) = work {
            self.expiries.push((*id, deadline(*id)));
        }
        match entry {
            Some(Entry::Compact { revision }) => self.compactions.push(*revision),
            Some(Entry::LeaseGrant { id, .. }) => {
                self.granted.extend(deadline(*id).map(|deadline| (*id, deadline)));
            }
            Some(Entry::LeaseEnd { id, .. }) => self.ended.push(*id),
            _ => {}
        }
    }

    /// Informs the other threads. `compacted` is the last compaction before the group.
    pub(super) fn publish(self, core: &Core, mut compacted: Revision) {
        core.counters.commits.fetch_add(1, Ordering::Relaxed);
        core.counters.commands.fetch_add(self.commands, Ordering::Relaxed);
        self.tally.publish(&core.meters);
        for revision in self.compactions {
            let generation = core.state.read().generation;
            core.compactor.start(generation, compacted, revision);
            compacted = revision;
        }
        for (id, deadline) in self.granted {
            core.expiry.watch(id, deadline);
        }
        for (id, renewed) in self.expiries {
            core.expiry.done(id, renewed);
        }
        // At the end, because within a group a lease ends only after its grant and renewals.
        for id in self.ended {
            core.expiry.forget(id);
        }
    }
}
