//! How the writer returns responses: in batches, so that a server with thousands of requests is
//! woken once for each group commit instead of once for each request.

use crate::error::Error;
use crate::types::Outcome;

/// The response to one submitted command.
#[derive(Debug)]
pub struct Completion {
    /// The ticket that was given to [`crate::Engine::submit`].
    pub ticket: u64,
    /// The result of the command. If it is `Ok`, it is durable.
    pub result: Result<Outcome, Error>,
}

/// Receives responses on the writer's thread. It must return quickly, never block and never call
/// the engine.
pub trait Mailbox: Send + Sync + 'static {
    /// Takes the responses of one group commit, in submission order.
    fn deliver(&self, responses: Vec<Completion>);
}
