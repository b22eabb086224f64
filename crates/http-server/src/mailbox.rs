//! Wake-ups between the server's thread and the application's, one for many exchanges.

use std::mem;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::exchange::Exchange;
use crate::head::Head;

/// New requests are rejected while this many events wait for the application.
const EVENTS_MAX: usize = 32_768;

/// What the server tells the application.
pub enum Event {
    Request(Box<Request>),
    /// What the application waited for has happened, or the exchange is closed.
    Changed {
        id: u64,
        is_closed: bool,
    },
    /// All connections of a draining server have ended.
    Drained,
}

impl Event {
    fn is_wanted(&self) -> bool {
        !matches!(self, Self::Request(request) if request.exchange.is_evicted())
    }
}

/// A new request.
pub struct Request {
    pub head: Head,
    /// The whole body. `None` if it is still arriving: see [`Exchange::read`].
    pub body: Option<Bytes>,
    pub exchange: Arc<Exchange>,
}

#[derive(Default)]
pub(crate) struct Mailbox {
    events: Mutex<Vec<Event>>,
    has_events: Notify,
    /// The tasks for which the application has left work.
    wakers: Mutex<Vec<Waker>>,
    is_flushed: Notify,
}

impl Mailbox {
    pub(crate) fn post(&self, event: Event) {
        let mut events = self.events.lock();
        events.push(event);
        if events.len() == 1 {
            self.has_events.notify_one();
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.events.lock().len() >= EVENTS_MAX
    }

    pub(crate) fn take(&self) -> Vec<Event> {
        let mut events = mem::take(&mut *self.events.lock());
        events.retain(Event::is_wanted);
        events
    }

    pub(crate) fn discard_evicted(&self) {
        self.events.lock().retain(Event::is_wanted);
    }

    pub(crate) fn wake_at_flush(&self, waker: Waker) {
        self.wakers.lock().push(waker);
    }

    pub(crate) fn flush(&self) {
        if !self.wakers.lock().is_empty() {
            self.is_flushed.notify_one();
        }
    }

    /// Delivers the wake-ups of both directions. As a task, it runs after the others that are ready,
    /// so that their events join the batch.
    pub(crate) async fn deliver(self: Arc<Self>, wake_application: impl Fn()) {
        loop {
            tokio::select! {
                () = self.has_events.notified() => wake_application(),
                () = self.is_flushed.notified() => {
                    let wakers = mem::take(&mut *self.wakers.lock());
                    wakers.into_iter().for_each(Waker::wake);
                }
            }
        }
    }
}
