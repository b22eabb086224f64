//! Waiting for the response to one command.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::error::Error;
use crate::mailbox::{Completion, Mailbox};
use crate::types::Outcome;

/// The mailbox of a caller that waits.
#[derive(Default)]
pub(super) struct BlockingMailbox {
    response: Mutex<Option<Completion>>,
    arrived: Condvar,
}

impl BlockingMailbox {
    pub(super) fn wait_for(
        submit: impl FnOnce(&Arc<dyn Mailbox>) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        let waiting = Arc::new(Self::default());
        submit(&(Arc::clone(&waiting) as Arc<dyn Mailbox>))?;
        waiting.wait()
    }

    fn wait(&self) -> Result<Outcome, Error> {
        let mut response = self.response.lock();
        loop {
            if let Some(response) = response.take() {
                return response.result;
            }
            self.arrived.wait(&mut response);
        }
    }
}

impl Mailbox for BlockingMailbox {
    fn deliver(&self, responses: Vec<Completion>) {
        *self.response.lock() = responses.into_iter().next();
        self.arrived.notify_one();
    }
}
