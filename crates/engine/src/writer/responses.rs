//! The responses of one group commit, kept until it is durable.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;

use super::queue::Reply;
use crate::error::Error;
use crate::mailbox::{Completion, Mailbox};
use crate::types::Outcome;

/// Responses in submission order.
#[derive(Default)]
pub(crate) struct PendingResponses {
    pending: Vec<(Reply, Result<Outcome, Error>)>,
}

impl PendingResponses {
    pub(crate) fn push(&mut self, reply: Option<Reply>, result: Result<Outcome, Error>) {
        self.pending.extend(reply.map(|reply| (reply, result)));
    }

    /// Replaces all responses with the same error. Returns their number.
    pub(crate) fn reject(&mut self, error: &Error) -> u64 {
        for (_, result) in &mut self.pending {
            *result = Err(error.clone());
        }
        self.pending.len() as u64
    }

    /// Delivers all responses, with one call for each mailbox. A panic in one mailbox does not
    /// affect the others. The first panic is returned.
    pub(crate) fn deliver(&mut self) -> thread::Result<()> {
        let mut groups: Vec<(Arc<dyn Mailbox>, Vec<Completion>)> = Vec::new();
        let mut group_of: HashMap<*const (), usize> = HashMap::new();
        for ((mailbox, ticket), result) in self.pending.drain(..) {
            let response = Completion { ticket, result };
            let group = *group_of.entry(Arc::as_ptr(&mailbox).cast()).or_insert(groups.len());
            match groups.get_mut(group) {
                Some((_, responses)) => responses.push(response),
                None => groups.push((mailbox, vec![response])),
            }
        }
        let mut result = Ok(());
        for (mailbox, responses) in groups {
            let delivered = catch_unwind(AssertUnwindSafe(|| mailbox.deliver(responses)));
            result = result.and(delivered);
        }
        result
    }
}
