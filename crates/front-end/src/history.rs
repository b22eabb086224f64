//! Reads changes from the engine, for watchers that need older ones than the feed has.

use std::collections::HashMap;

use bytes::Bytes;
use decube_engine::{Record, Revision};

use crate::draft::Change;
use crate::error::Error;
use crate::feed::{BATCH_BYTES, bytes};
use crate::keys::Order;
use crate::snapshot::Snapshot;
use crate::values::{self, Event};

/// Changes that are read from the engine at once.
const EVENTS: u32 = 1_000;

/// Changes whose values are read at once. Their size is unknown before.
const SLICE_EVENTS: usize = 50;

impl Snapshot {
    /// A batch of matching changes from a revision on, and the revision up to which it is complete.
    pub(crate) async fn changes_from(
        &self,
        next: Revision,
        matches_filter: impl Fn(&Event) -> bool,
        with_previous: bool,
    ) -> Result<(Vec<Change>, Revision), Error> {
        self.check(next)?;
        let mut events = self.events_from(next, EVENTS).await?;
        let through = match events.last() {
            Some(((last, _), _)) if events.len() >= EVENTS as usize => *last,
            _ => self.head.revision,
        };
        events.retain(|(_, event)| matches_filter(event));
        let (mut batch, mut size, mut rest) = (Vec::new(), 0, &*events);
        while let Some(&((last, _), _)) = rest.get(SLICE_EVENTS).or(rest.last()) {
            let slice;
            (slice, rest) = rest.split_at(rest.partition_point(|(order, _)| order.0 <= last));
            let changes = self.changes_of(slice, with_previous).await?;
            size += changes.iter().map(bytes).sum::<usize>();
            batch.extend(changes);
            if size >= BATCH_BYTES {
                return Ok((batch, last));
            }
        }
        Ok((batch, through))
    }

    async fn changes_of(
        &self,
        events: &[(Order, Event)],
        with_previous: bool,
    ) -> Result<Vec<Change>, Error> {
        let versions = self.versions_of(events, with_previous).await?;
        let changes = events.iter().filter_map(|(order, event)| {
            let version = |order| versions.get(&(event.key.clone(), order)).cloned();
            let record = if event.is_delete {
                Record::tombstone(&event.key, order.0, order.1)
            } else {
                version(*order)?
            };
            let previous = event.previous.and_then(version);
            Some(Change { record, previous, replaced: event.replaced })
        });
        Ok(changes.collect())
    }

    async fn versions_of(
        &self,
        events: &[(Order, Event)],
        with_previous: bool,
    ) -> Result<HashMap<(Bytes, Order), Record>, Error> {
        let mut requested = Vec::new();
        for (order, event) in events {
            let written = (!event.is_delete).then_some(*order);
            let previous = event.previous.filter(|_| with_previous);
            requested.extend(written.into_iter().chain(previous).map(|at| (event.key.clone(), at)));
        }
        requested.sort_unstable();
        requested.dedup();
        let keys = &self.storage.keys;
        let stored =
            requested.iter().map(|(key, order)| keys.version(key, *order, false)).collect();
        let values = self.storage.engine.get(stored, self.at).await?;
        let mut versions = HashMap::new();
        for (version, value) in requested.into_iter().zip(values) {
            if let Some(value) = value {
                versions.insert(version, values::to_record(&value)?);
            }
        }
        Ok(versions)
    }
}
