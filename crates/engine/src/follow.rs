//! The public side of following the log, and waking its followers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::log::{FollowError, FrameBatch, LogFollower};
use crate::store::Core;
use crate::watch::Notify;

/// Returns the store's frames in order, as they become durable. Dropping it ends it.
pub struct Follower {
    log: LogFollower,
    notify: Arc<dyn Notify>,
    core: Weak<Core>,
}

impl Follower {
    pub(crate) fn new(log: LogFollower, notify: Arc<dyn Notify>, core: &Arc<Core>) -> Self {
        core.followers.join(&notify);
        Self { log, notify, core: Arc::downgrade(core) }
    }

    /// The sequence number of the frame that comes next.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.log.next_sequence()
    }

    /// Returns the next frames: at least one, about `bytes_max` bytes. `None` means that all
    /// durable frames were returned; a notification follows when there are more. May read a file.
    pub fn take(&mut self, bytes_max: usize) -> Result<Option<FrameBatch>, FollowError> {
        let core = self.core.upgrade().ok_or(FollowError::Closed)?;
        core.check_open().map_err(|_closed| FollowError::Closed)?;
        self.log.take(bytes_max)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        if let Some(core) = self.core.upgrade() {
            core.followers.leave(&self.notify);
        }
    }
}

/// The notifiers of all log followers.
#[derive(Default)]
pub(crate) struct Followers {
    /// Lets the writer skip the lock while there are no followers.
    count: AtomicUsize,
    list: Mutex<Vec<Arc<dyn Notify>>>,
}

impl Followers {
    fn join(&self, notify: &Arc<dyn Notify>) {
        self.list.lock().push(Arc::clone(notify));
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    fn leave(&self, notify: &Arc<dyn Notify>) {
        let mut list = self.list.lock();
        if let Some(at) = list.iter().position(|other| Arc::ptr_eq(other, notify)) {
            list.swap_remove(at);
            self.count.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Notifies all followers about new frames, or that the store is closed.
    pub(crate) fn wake(&self) {
        if self.count.load(Ordering::SeqCst) > 0 {
            for notify in self.list.lock().clone() {
                notify.notify();
            }
        }
    }
}
