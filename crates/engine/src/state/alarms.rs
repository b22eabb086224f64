//! Alarms: problems of members, reported by the store or an operator.

use std::collections::BTreeSet;

use crate::types::{Alarm, AlarmKind};

#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// The writer's view.
    raised: BTreeSet<Alarm>,
    /// The readers' view.
    published: BTreeSet<Alarm>,
}

impl Alarms {
    pub(crate) fn is_raised(&self, alarm: Alarm) -> bool {
        self.raised.contains(&alarm)
    }

    /// Whether a member is out of space. Then no member accepts writes that need space.
    pub(crate) fn no_space(&self) -> bool {
        self.raised.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace)
    }

    pub(crate) fn set(&mut self, alarm: Alarm, raised: bool) {
        if raised {
            self.raised.insert(alarm);
        } else {
            self.raised.remove(&alarm);
        }
    }

    pub(crate) fn publish(&mut self) {
        if self.published != self.raised {
            self.published.clone_from(&self.raised);
        }
    }

    /// Returns the readers' view, in order.
    pub(crate) fn published(&self) -> impl Iterator<Item = Alarm> {
        self.published.iter().copied()
    }
}
