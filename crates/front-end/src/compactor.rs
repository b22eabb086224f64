//! Removes compacted history in the background, in small batches, and lets the engine remove its
//! own old versions.
//!
//! The changes up to the compacted revision name all versions that cannot be read any more: those
//! that were replaced, and tombstones. The changes of the compacted revision itself are kept, for
//! watchers that start there.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::Revision;
use decube_key_value::{Error as EngineError, Write};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::error::Error;
use crate::feed::Published;
use crate::snapshot::Storage;

/// Changes that are handled in one batch.
const BATCH: u32 = 1_000;

const RETRY_DELAY: Duration = Duration::from_secs(5);

const GARBAGE_INTERVAL: Duration = Duration::from_secs(60);

/// Collects the engine's garbage until the task is aborted. Each batch leaves a version of the head.
pub(crate) async fn collect_garbage(storage: Storage, prefix: Bytes) {
    loop {
        if let Err(error) = storage.engine.collect_garbage(prefix.clone()).await {
            tracing::warn!(%error, "cannot collect the garbage of the storage cluster");
        }
        sleep(GARBAGE_INTERVAL).await;
    }
}

/// Follows the compactions of a term, until the term ends. `done` is the last complete one.
pub(crate) async fn run(
    storage: Storage,
    mut published: watch::Receiver<Published>,
    done: watch::Sender<Revision>,
) {
    loop {
        let target = published.borrow_and_update().compact_revision;
        if *done.borrow() < target {
            match compact(&storage, target).await {
                Ok(()) => drop(done.send_replace(target)),
                Err(error) => {
                    tracing::warn!(%error, "a compaction is interrupted");
                    sleep(RETRY_DELAY).await;
                }
            }
            if published.has_changed().is_err() {
                return;
            }
        } else if published.changed().await.is_err() {
            return;
        }
    }
}

async fn compact(storage: &Storage, through: Revision) -> Result<(), Error> {
    let mut next = Revision(0);
    while next <= through {
        let snapshot = storage.snapshot().await?;
        let events = snapshot.events_from(next, BATCH).await?;
        let is_last = events.len() < BATCH as usize;
        let mut gone = BTreeSet::new();
        for (order, event) in events.iter().take_while(|((revision, _), _)| *revision <= through) {
            let version = |order, is_delete| storage.keys.version(&event.key, order, is_delete);
            gone.extend(event.replaced.map(|replaced| version(replaced, false)));
            gone.extend(event.is_delete.then(|| version(*order, true)));
            if order.0 < through {
                gone.insert(storage.keys.event(*order));
            }
        }
        let deletes = gone.into_iter().map(|key| Write { key, value: None }).collect();
        match storage.engine.commit(snapshot.at, deletes).await {
            Ok(_) => {}
            // Another server removes the same.
            Err(EngineError::Conflict) => continue,
            Err(error) => return Err(error.into()),
        }
        next = match events.last() {
            Some(((last, _), _)) if !is_last => Revision(last.0 + 1),
            _ => return Ok(()),
        };
    }
    Ok(())
}
