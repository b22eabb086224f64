//! Passes responses and watch notifications from the engine's threads to an event loop. The loop
//! wakes up once for everything that arrived since it last polled.
//!
//! The size is bounded: one response per queued command, which the engine limits, and one notice
//! per watch.

use std::mem;
use std::sync::Arc;

use decube_engine::{Completion, Mailbox, Notify};
use parking_lot::Mutex;

use crate::notifier::Notifier;

pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
    notifier: Notifier,
}

#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) responses: Vec<Completion>,
    pub(crate) watches: Vec<u64>,
    is_notified: bool,
}

impl Inbox {
    pub(crate) fn new(notifier: Notifier) -> Self {
        Self { waiting: Mutex::default(), notifier }
    }

    pub(crate) fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    /// Takes everything. Later entries wake the loop again.
    pub(crate) fn take(&self) -> Waiting {
        self.notifier.clear();
        mem::take(&mut *self.waiting.lock())
    }

    fn leave(&self, put: impl FnOnce(&mut Waiting)) {
        let mut waiting = self.waiting.lock();
        put(&mut waiting);
        let is_first = !mem::replace(&mut waiting.is_notified, true);
        drop(waiting);
        if is_first {
            self.notifier.notify();
        }
    }
}

impl Mailbox for Inbox {
    fn deliver(&self, responses: Vec<Completion>) {
        self.leave(|waiting| {
            if waiting.responses.is_empty() {
                waiting.responses = responses;
            } else {
                waiting.responses.extend(responses);
            }
        });
    }
}

/// Reports to the inbox that a watch has events.
pub(crate) struct WatchNotice {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) id: u64,
}

impl Notify for WatchNotice {
    fn notify(&self) {
        self.inbox.leave(|waiting| waiting.watches.push(self.id));
    }
}
