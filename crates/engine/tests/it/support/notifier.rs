//! A notification that a test can wait for. The including module must import `Notify`.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::Notify;

/// Longer than a notification takes on a slow machine.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct Notifier {
    is_notified: Mutex<bool>,
    changed: Condvar,
}

impl Notify for Notifier {
    fn notify(&self) {
        *self.is_notified.lock() = true;
        self.changed.notify_all();
    }
}

impl Notifier {
    /// Waits for a notification and clears it. Returns false after a timeout.
    pub(crate) fn wait(&self) -> bool {
        let mut is_notified = self.is_notified.lock();
        while !*is_notified {
            if self.changed.wait_for(&mut is_notified, PATIENCE).timed_out() {
                return false;
            }
        }
        *is_notified = false;
        true
    }
}
