//! How responders and request bodies, also on other threads, give their connection work.

use std::collections::VecDeque;
use std::mem;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::frame::StreamId;

/// Its lock is taken after that of a request's body.
#[derive(Default)]
pub(crate) struct Signals(Mutex<State>);

#[derive(Default)]
struct State {
    woken: Vec<StreamId>,
    /// Bytes of request bodies that were read or discarded.
    released_bytes: usize,
    task: Option<Waker>,
    /// False during a turn of the task, and once it was woken for the next.
    is_task_waiting: bool,
}

impl Signals {
    pub(crate) fn wake_stream(&self, stream: StreamId) {
        self.signal(|state| state.woken.push(stream));
    }

    pub(crate) fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.signal(|state| state.released_bytes += bytes);
        }
    }

    fn signal(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        if mem::take(&mut state.is_task_waiting)
            && let Some(task) = &state.task
        {
            task.wake_by_ref();
        }
    }

    /// Until [`Self::poll_signal`], signals do not wake the task.
    pub(crate) fn begin_turn(&self) {
        self.0.lock().is_task_waiting = false;
    }

    pub(crate) fn move_woken_to(&self, queue: &mut VecDeque<StreamId>) {
        queue.extend(self.0.lock().woken.drain(..));
    }

    pub(crate) fn take_released_bytes(&self) -> usize {
        mem::take(&mut self.0.lock().released_bytes)
    }

    /// Ready if there is a signal. Otherwise the next one wakes the task.
    pub(crate) fn poll_signal(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if !state.woken.is_empty() || state.released_bytes > 0 {
            return Poll::Ready(());
        }
        state.is_task_waiting = true;
        if !state.task.as_ref().is_some_and(|task| task.will_wake(context.waker())) {
            state.task = Some(context.waker().clone());
        }
        Poll::Pending
    }
}
