//! The queue of the writer.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::copies::Copies;
use crate::auth::AuthCaller;
use crate::error::Error;
use crate::install::Install;
use crate::mailbox::Mailbox;
use crate::role::MemberRole;
use crate::types::{Command, LeaseId, Revision, TxnRequest};

/// The kinds of work items in the writer's queue.
#[derive(Debug)]
pub(crate) enum Work {
    /// A command, and the user whose permissions are checked; `None` for the server itself.
    Command(Command, Option<Arc<AuthCaller>>),
    /// A lease that seems to have expired.
    Expire(LeaseId),
    /// Frames of the primary's log.
    Copy(Copies),
    /// One revision of the primary as writes instead of a frame.
    CopyRevision(Revision, TxnRequest),
    /// A change of the member's role, between two groups.
    SetRole(MemberRole),
    /// No effect. Its response means that all earlier work is done.
    Barrier,
    /// A replacement of the state, between two groups.
    Install(Box<Install>),
}

/// The mailbox and the ticket of a response.
pub(crate) type Reply = (Arc<dyn Mailbox>, u64);

/// One piece of work. Internal work may have no reply.
pub(crate) struct Queued {
    pub(crate) work: Work,
    pub(crate) reply: Option<Reply>,
}

impl Queued {
    /// Internal work is limited by the threads that create it. It must be accepted even if the
    /// queue is full, for example so that a busy member can become a standby.
    fn is_from_client(&self) -> bool {
        let is_asked = matches!(self.work, Work::Command(..) | Work::CopyRevision(..));
        is_asked && self.reply.is_some()
    }
}

/// A bounded queue with one consumer. Adding to it takes a system call only if the consumer sleeps.
pub(crate) struct Queue {
    length_max: usize,
    bytes_max: usize,
    inner: Mutex<Inner>,
    wake: Condvar,
}

#[derive(Default)]
struct Inner {
    items: VecDeque<Queued>,
    /// The size of all items.
    bytes: usize,
    taker_sleeps: bool,
    is_nudged: bool,
    rejection: Option<Error>,
}

impl Queue {
    pub(crate) fn new(length_max: usize, bytes_max: usize) -> Self {
        Self { length_max, bytes_max, inner: Mutex::default(), wake: Condvar::new() }
    }

    /// Adds an item. Rejects clients' commands if the queue is full, except that an empty queue
    /// accepts a command of any size. Internal work always fits.
    pub(crate) fn put(&self, item: Queued) -> Result<(), Error> {
        let bytes = item.work.bytes();
        let mut inner = self.inner.lock();
        if let Some(rejection) = &inner.rejection {
            return Err(rejection.clone());
        }
        let too_long = inner.items.len() >= self.length_max;
        let too_large = inner.bytes + bytes > self.bytes_max && inner.bytes > 0;
        if (too_long || too_large) && item.is_from_client() {
            return Err(Error::TooManyRequests);
        }
        inner.bytes += bytes;
        inner.items.push_back(item);
        self.wake_taker(inner);
        Ok(())
    }

    /// Calls `put_items`, and only then wakes the consumer, so that it takes them together.
    pub(crate) fn batch(&self, put_items: impl FnOnce()) {
        let sleeps = std::mem::take(&mut self.inner.lock().taker_sleeps);
        put_items();
        if sleeps {
            self.wake.notify_one();
        }
    }

    /// Wakes the consumer even without an item.
    pub(crate) fn nudge(&self) {
        let mut inner = self.inner.lock();
        inner.is_nudged = true;
        self.wake_taker(inner);
    }

    /// Waits for items or a nudge, and moves up to `items_max` into `taken`, which must be empty.
    /// After the queue is closed and empty, returns the reason.
    pub(crate) fn take(&self, taken: &mut VecDeque<Queued>, items_max: usize) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        while inner.items.is_empty() {
            if let Some(rejection) = &inner.rejection {
                return Err(rejection.clone());
            }
            if std::mem::take(&mut inner.is_nudged) {
                return Ok(());
            }
            inner.taker_sleeps = true;
            self.wake.wait(&mut inner);
        }
        inner.taker_sleeps = false;
        if inner.items.len() <= items_max {
            std::mem::swap(&mut inner.items, taken);
            inner.bytes = 0;
        } else {
            taken.extend(inner.items.drain(..items_max));
            inner.bytes -= taken.iter().map(|item| item.work.bytes()).sum::<usize>();
        }
        Ok(())
    }

    /// Closes the queue. Queued items can still be taken. The first reason is kept.
    pub(crate) fn reject(&self, reason: Error) {
        let mut inner = self.inner.lock();
        inner.rejection.get_or_insert(reason);
        self.wake_taker(inner);
    }

    /// Fails with the reason if the queue is closed.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        self.inner.lock().rejection.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn len(&self) -> usize {
        self.inner.lock().items.len()
    }

    fn wake_taker(&self, mut inner: MutexGuard<'_, Inner>) {
        let sleeps = std::mem::take(&mut inner.taker_sleeps);
        drop(inner);
        if sleeps {
            self.wake.notify_one();
        }
    }
}
