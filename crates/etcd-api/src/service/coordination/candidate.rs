//! The key of a lock or election candidate, while it waits for its turn.

use bytes::Bytes;
use tonic::Status;

use super::steps::{Steps, newest_before, operation, revision, was_created_at};
use super::watched::Watched;
use crate::wire::etcdserverpb as pb;

/// The key. It is deleted if the call ends before its turn, also if the client is gone: otherwise
/// the clients after it would wait until its lease ends.
pub(super) struct Candidate<'a> {
    steps: Steps<'a>,
    key: &'a Bytes,
    created: i64,
    is_waiting: bool,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(steps: Steps<'a>, key: &'a Bytes, created: i64) -> Self {
        Self { steps, key, created, is_waiting: true }
    }

    /// Waits until the older keys of the prefix are deleted.
    pub(super) async fn wait(&mut self, prefix: &Bytes) -> Result<(), Status> {
        loop {
            let before = self.steps.range(newest_before(prefix, self.created)).await?;
            let Some(key) = before.kvs.first() else { break };
            let from = revision(before.header.as_ref());
            let key = Bytes::copy_from_slice(key.key());
            let mut watched = Watched::new(self.steps, key, Bytes::new(), from)?;
            while !watched.next(self.steps).await?.1.iter().any(|event| event.record.is_tombstone())
            {
            }
        }
        self.is_waiting = false;
        Ok(())
    }
}

impl Drop for Candidate<'_> {
    fn drop(&mut self) {
        if self.is_waiting {
            self.steps.store.submit_txn(delete(self.key, self.created));
        }
    }
}

/// Deletes a key unless it was created again.
pub(super) fn delete(key: &Bytes, created: i64) -> pb::TxnRequest {
    let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
    pb::TxnRequest {
        compare: vec![was_created_at(key, created)],
        success: vec![operation(pb::request_op::Request::RequestDeleteRange(delete))],
        failure: Vec::new(),
    }
}
