//! Distributing new changes to their watchers.
//!
//! With a thousand watchers of one key, the work for each watcher determines the cost of a change.
//! So a change is looked up once for each range, its event is created once for each kind of
//! interest, and each watcher receives a pointer to it.

use std::collections::HashMap;

use super::events::Events;
use super::interest::Kinds;
use super::matcher::Matcher;
use super::outbox::events_bytes;
use crate::broken::{self, Defect};
use crate::error::Error;
use crate::state::Change;
use crate::types::Revision;
use crate::values::OpenFiles;

/// The changes of one range.
pub(super) struct Matched<'a> {
    /// All watchers of the range. Some may not want these kinds of changes.
    pub(super) watchers: &'a [usize],
    changes: Vec<&'a Change>,
    made: Vec<(Kinds, Share)>,
}

/// The events for one watcher, with their size.
#[derive(Clone)]
pub(crate) struct Share {
    pub(crate) events: Events,
    pub(crate) bytes: usize,
}

/// Groups changes by the ranges that contain their keys.
pub(super) fn by_range<'a>(matcher: &'a Matcher, changes: &'a [Change]) -> Vec<Matched<'a>> {
    let mut ranges: Vec<Matched<'a>> = Vec::new();
    let mut indexes = HashMap::new();
    for change in changes {
        matcher.find(change.record.key(), |watchers| {
            if broken::strikes(Defect::LostEvent) {
                return;
            }
            let index = *indexes.entry(watchers.as_ptr()).or_insert(ranges.len());
            match ranges.get_mut(index) {
                Some(range) => range.changes.push(change),
                None => {
                    ranges.push(Matched { watchers, changes: vec![change], made: Vec::new() });
                }
            }
        });
    }
    ranges
}

impl Matched<'_> {
    /// The events for a watcher that wants these kinds and starts at `first`; `None` if there are
    /// none.
    pub(super) fn share(
        &mut self,
        kinds: Kinds,
        first: Revision,
        files: &OpenFiles,
    ) -> Result<Option<Share>, Error> {
        let oldest = self.changes.first().map(|change| change.record.mod_revision());
        let from_all = oldest.is_none_or(|oldest| first <= oldest);
        if from_all && let Some((_, share)) = self.made.iter().find(|(other, _)| *other == kinds) {
            return Ok((share.bytes > 0).then(|| share.clone()));
        }
        let events = kinds.events_of(self.changes.iter().copied(), first, files)?;
        let bytes = if events.is_empty() { 0 } else { events_bytes(&events) };
        let share = Share { events: events.into(), bytes };
        if from_all {
            self.made.push((kinds, share.clone()));
        }
        Ok((bytes > 0).then_some(share))
    }
}
