//! A worker's inbox for the engine: responses, which the writer delivers once per group commit, and
//! notifications of watch streams. Both wake the worker's thread once. The thread then wakes its
//! own tasks, which needs no system call.
//!
//! A ticket is the index of a slot. A slot is taken before the command is submitted. It is free
//! again when the caller has taken the response or, if the caller is gone, when the response
//! arrives. So a ticket never refers to two commands at the same time.
//!
//! Lock order: `delivered` and `slots` are never held together. Only the worker's thread locks
//! `slots`, and it calls wakers after unlocking.

use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use decube_engine::{Completion, Error, Mailbox, Outcome};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Inbox {
    delivered: Mutex<Delivered>,
    slots: Mutex<Slots>,
    wakeup: Notify,
}

#[derive(Default)]
struct Delivered {
    responses: Vec<Completion>,
    streams: Vec<Arc<StreamWaker>>,
}

#[derive(Default)]
struct Slots {
    slots: Vec<Slot>,
    free: Vec<usize>,
}

enum Slot {
    Free,
    Waiting(Option<Waker>),
    Done(Result<Outcome, Error>),
    /// The caller is gone; the response is still to come.
    Abandoned,
}

impl Inbox {
    /// Submits a command with a ticket; the future returns the response.
    pub(crate) fn submit(
        self: &Arc<Self>,
        submit: impl FnOnce(u64) -> Result<(), Error>,
    ) -> Result<PendingResponse, Error> {
        let slot = self.slots.lock().take_free();
        if let Err(error) = submit(slot as u64) {
            self.slots.lock().free(slot);
            return Err(error);
        }
        Ok(PendingResponse { inbox: Arc::clone(self), slot })
    }

    /// Passes deliveries of the engine to the waiting tasks; runs as long as the worker.
    pub(crate) async fn dispatch(self: Arc<Self>) {
        let mut wakers = Vec::new();
        loop {
            self.wakeup.notified().await;
            let delivered = mem::take(&mut *self.delivered.lock());
            {
                let mut slots = self.slots.lock();
                for response in delivered.responses {
                    wakers.extend(slots.respond(response));
                }
            }
            wakers.drain(..).for_each(Waker::wake);
            for stream in delivered.streams {
                stream.wake();
            }
        }
    }
}

impl Mailbox for Inbox {
    fn deliver(&self, responses: Vec<Completion>) {
        let mut delivered = self.delivered.lock();
        if delivered.responses.is_empty() {
            delivered.responses = responses;
        } else {
            delivered.responses.extend(responses);
        }
        drop(delivered);
        self.wakeup.notify_one();
    }
}

impl Slots {
    fn take_free(&mut self) -> usize {
        if let Some(index) = self.free.pop()
            && let Some(slot) = self.slots.get_mut(index)
        {
            *slot = Slot::Waiting(None);
            return index;
        }
        self.slots.push(Slot::Waiting(None));
        self.slots.len() - 1
    }

    fn free(&mut self, index: usize) {
        if let Some(slot) = self.slots.get_mut(index) {
            *slot = Slot::Free;
            self.free.push(index);
        }
    }

    fn respond(&mut self, response: Completion) -> Option<Waker> {
        let index = usize::try_from(response.ticket).ok()?;
        let slot = self.slots.get_mut(index)?;
        match slot {
            Slot::Waiting(waker) => {
                let waker = waker.take();
                *slot = Slot::Done(response.result);
                waker
            }
            Slot::Abandoned => {
                self.free(index);
                None
            }
            Slot::Free | Slot::Done(_) => {
                tracing::error!(ticket = response.ticket, "the engine answered a command twice");
                None
            }
        }
    }
}

/// A command's future response. Dropping it does not cancel the command.
pub(crate) struct PendingResponse {
    inbox: Arc<Inbox>,
    slot: usize,
}

impl Future for PendingResponse {
    type Output = Result<Outcome, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slots = self.inbox.slots.lock();
        match slots.slots.get_mut(self.slot) {
            Some(Slot::Waiting(waker)) => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            Some(slot @ Slot::Done(_)) => match mem::replace(slot, Slot::Free) {
                Slot::Done(result) => Poll::Ready(result),
                _ => Poll::Ready(Err(Error::Closed)),
            },
            _ => Poll::Ready(Err(Error::Closed)),
        }
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        let mut slots = self.inbox.slots.lock();
        match slots.slots.get_mut(self.slot) {
            Some(slot @ Slot::Waiting(_)) => *slot = Slot::Abandoned,
            Some(Slot::Done(_) | Slot::Free) => slots.free(self.slot),
            Some(Slot::Abandoned) | None => {}
        }
    }
}

/// Wakes the task of one watch stream when its watchers have events.
#[derive(Default)]
pub(crate) struct StreamWaker {
    is_notified: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl StreamWaker {
    /// Registers the waker and clears earlier notifications, so check for events after this call.
    pub(crate) fn arm(&self, context: &Context<'_>) {
        let mut waker = self.waker.lock();
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *waker = Some(context.waker().clone());
        }
        drop(waker);
        self.is_notified.store(false, Ordering::Release);
    }

    fn wake(&self) {
        let waker = self.waker.lock().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The engine's side of a [`StreamWaker`].
pub(crate) struct StreamNotifier {
    pub(crate) waker: Arc<StreamWaker>,
    pub(crate) inbox: Arc<Inbox>,
}

impl decube_engine::Notify for StreamNotifier {
    fn notify(&self) {
        if !self.waker.is_notified.swap(true, Ordering::AcqRel) {
            self.inbox.delivered.lock().streams.push(Arc::clone(&self.waker));
            self.inbox.wakeup.notify_one();
        }
    }
}
