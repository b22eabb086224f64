//! Reads of many clients in few calls to the engine.
//!
//! Reads that wait share a timestamp, and one call for the head and their keys. The timestamp is
//! taken after they arrived, so each sees all writes that were acknowledged before.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::error::Error;
use crate::snapshot::{Snapshot, Storage};

/// Reads in one group.
const GROUP_MAX: usize = 512;

/// Reads that may wait; further ones wait for a slot in the queue.
const WAITING_MAX: usize = 10_000;

/// Groups at the same time, so that a slow region does not delay all reads.
const GROUPS_MAX: usize = 16;

type ReadResult = (Snapshot, Vec<Option<Bytes>>);

struct PendingRead {
    keys: Vec<Bytes>,
    reply: oneshot::Sender<Result<ReadResult, Error>>,
}

/// The queue of the task that reads. The task ends with it.
pub(crate) struct Reads(mpsc::Sender<PendingRead>);

impl Reads {
    pub(crate) fn start(storage: Storage) -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(serve(storage, waiting));
        Self(queue)
    }

    /// See [`Storage::snapshot_with`].
    pub(crate) async fn snapshot_with(&self, keys: Vec<Bytes>) -> Result<ReadResult, Error> {
        let (reply, receiver) = oneshot::channel();
        // Both fail only if the runtime ends.
        let stopped = || Error::Unavailable { reason: "the server stops".into() };
        self.0.send(PendingRead { keys, reply }).await.map_err(|_closed| stopped())?;
        receiver.await.unwrap_or_else(|_closed| Err(stopped()))
    }
}

async fn serve(storage: Storage, mut queue: mpsc::Receiver<PendingRead>) {
    let groups = Arc::new(Semaphore::new(GROUPS_MAX));
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, GROUP_MAX).await > 0 {
        let Ok(permit) = Arc::clone(&groups).acquire_owned().await else { return };
        while waiting.len() < GROUP_MAX
            && let Ok(read) = queue.try_recv()
        {
            waiting.push(read);
        }
        let (storage, group) = (storage.clone(), mem::take(&mut waiting));
        tokio::spawn(async move {
            respond(&storage, group).await;
            drop(permit);
        });
    }
}

async fn respond(storage: &Storage, group: Vec<PendingRead>) {
    let mut indexes = HashMap::new();
    let mut keys = Vec::new();
    for key in group.iter().flat_map(|read| &read.keys) {
        indexes.entry(key.clone()).or_insert_with(|| {
            keys.push(key.clone());
            keys.len() - 1
        });
    }
    let found = storage.snapshot_with(keys).await;
    for PendingRead { keys, reply } in group {
        let value = |values: &[Option<Bytes>], key: &Bytes| {
            indexes.get(key).and_then(|index| values.get(*index)).cloned().flatten()
        };
        let own = found.as_ref().map_err(Clone::clone).map(|(snapshot, values)| {
            (snapshot.clone(), keys.iter().map(|key| value(values, key)).collect())
        });
        // The client may have gone.
        drop(reply.send(own));
    }
}
