//! Limits for messages that are being received.
//!
//! Nearly every message arrives in one frame. Others are buffered until they are complete, and a
//! client may start a large message in each of thousands of calls without completing any. So all
//! incomplete messages share a buffer limit. A call above the limit is rejected, and a message that
//! is not complete in time ends its call. The buffers also count in the budget of the port, so that
//! unknown clients cannot take all of that limit.

use std::time::Duration;

use bytes::Bytes;
use decube_http2::{Account, Charge};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::gzip;
use crate::status;

tokio::task_local! {
    /// The account of the connection that this task serves.
    pub(crate) static ACCOUNT: Account;
}

#[derive(Debug)]
pub(crate) struct ReceiveLimits {
    /// Size limit of one message.
    message_bytes_max: usize,
    /// Remaining buffer space for all messages together.
    room: Semaphore,
    timeout: Duration,
}

impl ReceiveLimits {
    pub(crate) fn new(message_bytes_max: usize, room_bytes: usize, timeout: Duration) -> Self {
        let room = Semaphore::new(room_bytes.min(Semaphore::MAX_PERMITS));
        Self { message_bytes_max, room, timeout }
    }

    /// Rejects a message above the size limit.
    pub(crate) fn check_length(&self, length: usize) -> Result<(), Status> {
        if length > self.message_bytes_max {
            return Err(status::message_too_large(length, self.message_bytes_max));
        }
        Ok(())
    }

    /// Decompresses a message, up to the size limit.
    pub(super) fn inflate(&self, compressed: &[u8]) -> Result<Bytes, Status> {
        gzip::inflate(compressed, self.message_bytes_max)
    }

    /// Reserves space for the received part of a message.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation<'_>, Status> {
        let mut room =
            Reservation { of: self, taken: None, charge: ACCOUNT.try_with(Account::charge).ok() };
        room.grow(bytes)?;
        Ok(room)
    }

    /// Waits for a part of a message. `due` is the time limit of the whole message, which starts
    /// with the first wait.
    pub(crate) async fn with_timeout<T>(
        &self,
        due: &mut Option<Instant>,
        part: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let due = *due.get_or_insert_with(|| Instant::now() + self.timeout);
        let arrived = timeout_at(due, part).await;
        arrived.unwrap_or_else(|_late| Err(status::message_too_late(self.timeout)))
    }
}

/// The space of one message; released on drop.
pub(crate) struct Reservation<'a> {
    of: &'a ReceiveLimits,
    taken: Option<SemaphorePermit<'a>>,
    charge: Option<Charge>,
}

impl Reservation<'_> {
    /// Reserves space for more received bytes.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Status> {
        if let Some(charge) = &mut self.charge {
            charge.add_input(bytes).map_err(|_over| status::too_many_requests())?;
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let more =
            self.of.room.try_acquire_many(bytes).map_err(|_full| status::too_many_requests())?;
        match &mut self.taken {
            Some(taken) => taken.merge(more),
            None => self.taken = Some(more),
        }
        Ok(())
    }
}
