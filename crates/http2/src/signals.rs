//! How responders and request bodies, also on other threads, give their connection work.

use std::mem;
use std::task::{Context, Waker};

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

    /// Until [`Self::end_turn`], signals do not wake the task.
    pub(crate) fn begin_turn(&self) {
        self.0.lock().is_task_waiting = false;
    }

    /// Exchanges the woken streams for an empty list.
    pub(crate) fn swap_woken(&self, empty: &mut Vec<StreamId>) {
        mem::swap(&mut self.0.lock().woken, empty);
    }

    pub(crate) fn take_released_bytes(&self) -> usize {
        mem::take(&mut self.0.lock().released_bytes)
    }

    /// Wakes the task at the next signal, or at once if there is one. Other tasks run first, so a
    /// responder can yield by waking itself.
    pub(crate) fn end_turn(&self, context: &Context<'_>) {
        let mut state = self.0.lock();
        if !state.woken.is_empty() || state.released_bytes > 0 {
            return context.waker().wake_by_ref();
        }
        state.is_task_waiting = true;
        if !state.task.as_ref().is_some_and(|task| task.will_wake(context.waker())) {
            state.task = Some(context.waker().clone());
        }
    }
}
