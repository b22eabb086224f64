//! Ends the watchers of protected keys when their protection begins, and removes the events of such
//! keys for wider watchers.
//!
//! The check before each delivery decides. Without events a watcher would stay open, so the stream
//! also watches the secrets, whose creation begins the protection.

use std::collections::{BTreeMap, BTreeSet};

use decube_engine::{HiddenKeys, KeyRange, WatchId, WatchItem, WatchRequest, WatchStream};
use tonic::Status;

use crate::access::{Principal, Protection, SECRETS, retain_visible};
use crate::wire::etcdserverpb::WatchCreateRequest;

/// The ids of the watchers of the secrets. Clients use none below zero.
const SWITCHES: [WatchId; SECRETS.len()] =
    [WatchId(i64::MIN), WatchId(i64::MIN + 1), WatchId(i64::MIN + 2)];

/// The watchers of a stream whose ranges reach keys below `/decube/`.
#[derive(Default)]
pub(super) struct ProtectedWatchers {
    requests: BTreeMap<WatchId, WatchCreateRequest>,
    /// The state in which all of them were allowed.
    checked: Option<(Protection, Principal)>,
}

impl ProtectedWatchers {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn add(&mut self, id: WatchId, request: WatchCreateRequest, watchers: &WatchStream) {
        if self.is_empty() {
            for (key, id) in SECRETS.into_iter().zip(SWITCHES) {
                let range = KeyRange { key: key.into(), ..KeyRange::default() };
                let switch = WatchRequest { range, id: Some(id), ..WatchRequest::default() };
                if let Err(error) = watchers.create(switch) {
                    tracing::debug!(%error, "watchers will end with their next event");
                }
            }
        }
        self.checked
            .take_if(|(protection, principal)| protection.check(*principal, &request).is_err());
        self.requests.insert(id, request);
    }

    pub(super) fn remove(&mut self, id: WatchId, watchers: &WatchStream) {
        if self.requests.remove(&id).is_some() && self.is_empty() {
            for id in SWITCHES {
                watchers.cancel(id);
            }
        }
    }

    /// Returns the watchers that are not allowed any more, which the caller must cancel.
    pub(super) fn denied(
        &mut self,
        standing: (Protection, Principal),
        needs_all_keys: bool,
    ) -> Vec<(WatchId, Status)> {
        if self.checked.replace(standing) == Some(standing) {
            return Vec::new();
        }
        let (protection, principal) = standing;
        let denial = |(id, request)| {
            Some((id, protection.check_filtered(principal, needs_all_keys, request).err()?))
        };
        self.requests.iter().map(|(id, request)| (*id, request)).filter_map(denial).collect()
    }

    /// Removes the events of hidden keys, and items that have no others.
    pub(super) fn hide(&self, hidden: HiddenKeys, items: &mut Vec<WatchItem>) {
        items.retain_mut(|item| match item {
            WatchItem::Events { id, events, .. } if self.requests.contains_key(id) => {
                retain_visible(events, hidden);
                !events.is_empty()
            }
            _ => true,
        });
    }

    /// Removes the items of ended watchers, and those of the secrets' watchers.
    pub(super) fn filter(ended: &BTreeSet<WatchId>, items: &mut Vec<WatchItem>) {
        items.retain(|item| match item {
            WatchItem::Events { id, .. } | WatchItem::Compacted { id, .. } => {
                !SWITCHES.contains(id) && !ended.contains(id)
            }
            WatchItem::Progress { id, .. } => id.is_none_or(|id| !ended.contains(&id)),
            WatchItem::Closed | WatchItem::Latched { .. } => true,
        });
    }
}
