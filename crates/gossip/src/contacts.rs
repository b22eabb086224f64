//! Schedules the TCP connections to other members.
//!
//! A connection has a reason: the peer lacks this member's metadata, is suspected, did not respond
//! over UDP, or is not known yet. If the reason remains afterwards, the next one waits longer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::batch::MetadataVersion;

/// The longest pause is this many times the first.
const PAUSES_MAX: u32 = 5;
/// Batches per connection. If the other side still lacks metadata after them, it cannot store it.
const BATCHES_MAX: u32 = 2;

#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    is_running: bool,
    batches: u32,
    /// The version of this member's metadata that the last batch could bring.
    offered: MetadataVersion,
    failures: u32,
    not_before: Duration,
}

/// Connections that this member makes, by address.
#[derive(Default)]
pub(crate) struct Contacts {
    by_address: BTreeMap<Arc<str>, Contact>,
}

impl Contacts {
    /// Starts a connection if none is running and the pause after the last one is over.
    pub(crate) fn start(&mut self, address: &Arc<str>, now: Duration) -> bool {
        let contact = self.by_address.entry(Arc::clone(address)).or_default();
        let may_start = !contact.is_running && contact.not_before <= now;
        if may_start {
            (contact.is_running, contact.batches) = (true, 0);
        }
        may_start
    }

    /// Counts a batch before it is sent, and notes the version of this member's metadata.
    pub(crate) fn offer(&mut self, address: &str, version: MetadataVersion) {
        if let Some(contact) = self.by_address.get_mut(address) {
            contact.batches += 1;
            contact.offered = version;
        }
    }

    pub(crate) fn may_send_more(&self, address: &str) -> bool {
        self.by_address.get(address).is_some_and(|contact| contact.batches < BATCHES_MAX)
    }

    pub(crate) fn offered(&self, address: &str) -> MetadataVersion {
        self.by_address.get(address).map_or_default(|contact| contact.offered)
    }

    /// A connection ended. `pause` is the one after the first failure.
    pub(crate) fn end(&mut self, address: &str, succeeded: bool, now: Duration, pause: Duration) {
        let Some(contact) = self.by_address.get_mut(address) else { return };
        contact.is_running = false;
        contact.failures = if succeeded { 0 } else { contact.failures + 1 };
        contact.not_before = now + pause * contact.failures.min(PAUSES_MAX);
    }

    /// Ends the pause of an address, because a new process responds there.
    pub(crate) fn retry(&mut self, address: &str) {
        if let Some(contact) = self.by_address.get_mut(address) {
            (contact.failures, contact.not_before) = (0, Duration::ZERO);
        }
    }

    /// When the next pause ends.
    pub(crate) fn deadline(&self, now: Duration) -> Option<Duration> {
        let waiting = self.by_address.values().filter(|contact| !contact.is_running);
        waiting.map(|contact| contact.not_before).filter(|at| *at > now).min()
    }

    /// Forgets all addresses that are not needed.
    pub(crate) fn keep(&mut self, is_needed: impl Fn(&str) -> bool) {
        self.by_address.retain(|address, contact| contact.is_running || is_needed(address));
    }
}
