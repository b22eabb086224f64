//! Makes the same unary call many times, with many calls in flight.

use std::collections::VecDeque;

use crate::call::{Request, with_timeout};
use crate::channel::Channel;
use crate::status::Status;

/// Enough for an etcd to commit large groups with one sync.
const IN_FLIGHT_MAX: usize = 1_000;

impl Channel {
    /// Makes a call `count` times, and discards the responses. The first failure cancels the others.
    ///
    /// The timeout limits the wait for each next response, and is not sent to the server.
    pub async fn repeat(&self, mut request: Request, count: usize) -> Result<(), Status> {
        let timeout = request.timeout.take();
        let mut unstarted = 0..count;
        let mut in_flight = VecDeque::new();
        loop {
            for _ in unstarted.by_ref().take(IN_FLIGHT_MAX - in_flight.len()) {
                in_flight.push_back(self.start(request.clone(), true)?.1);
            }
            let Some(mut oldest) = in_flight.pop_front() else { return Ok(()) };
            with_timeout(timeout, oldest.receive_only_message()).await?;
        }
    }
}
