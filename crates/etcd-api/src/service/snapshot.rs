//! `Maintenance.Snapshot`: the store as a file that etcd's tools read.
//!
//! A task produces the file on a thread for blocking work, one piece ahead of the client. A client
//! that takes nothing for a minute ends it, because a snapshot holds memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::{Error, Revision};
use decube_etcd_snapshot::{DIGEST_BYTES, SnapshotWriter};
use futures_util::stream::unfold;
use http::Response;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Status;

use crate::ETCD_CLUSTER_VERSION;
use crate::access::Caller;
use crate::grpc::{self, Method, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;

/// The size that is produced at a time.
const PIECE_BYTES: usize = 256 << 10;

/// The size of one message, as in etcd. Some clients accept at most 4 MiB.
const BLOB_BYTES: usize = 32 << 10;

const IDLE_MAX: Duration = Duration::from_secs(60);

/// The revision of a store without any write.
const EMPTY_STORE: Revision = Revision(1);

type Message = Result<pb::SnapshotResponse, Status>;

/// Sends a snapshot to a client that may read all keys.
pub(crate) async fn snapshot(
    store: &Arc<Store>,
    body: RequestBody,
    caller: Caller,
    mut open: OpenStream,
) -> Response<ReplyBody> {
    let request = grpc::read_message(body, &store.limits).await.and_then(|message| {
        open.call().received(message.len());
        grpc::decode::<pb::SnapshotRequest>(&message)
    });
    let allowed = request.and_then(|_| {
        check(&caller, store)?;
        // A standby that has no copy yet must not produce an empty backup.
        let has_data = store.engine.takes_writes() || store.engine.revision() > EMPTY_STORE;
        if has_data { Ok(()) } else { Err(status::no_leader()) }
    });
    if let Err(rejected) = allowed {
        open.end(rejected.code());
        return grpc::error_response(rejected);
    }
    let (sender, messages) = mpsc::channel(1);
    tokio::spawn(produce(Arc::clone(store), caller, sender));
    grpc::replies_response_with_first(Box::pin(unfold(Some((messages, open)), next))).await
}

/// A snapshot contains all protected keys.
fn check(caller: &Caller, store: &Arc<Store>) -> Result<(), Status> {
    store.for_call(Method::Snapshot, caller)?;
    caller.check(store, &pb::SnapshotRequest::default()).map(drop)
}

/// The next encoded message. The digest is the last one, so a stream without it is incomplete.
async fn next(
    left: Option<(Receiver<Message>, OpenStream)>,
) -> Option<(Result<Bytes, Status>, Option<(Receiver<Message>, OpenStream)>)> {
    let (mut messages, mut open) = left?;
    let message = messages.recv().await.unwrap_or_else(|| Err(interrupted()));
    let is_last = message.as_ref().is_ok_and(|message| message.blob.is_empty());
    if is_last {
        open.end(tonic::Code::Ok);
        return None;
    }
    match message.and_then(|message| grpc::reply(&message, open.call())) {
        Ok(encoded) => Some((Ok(encoded), Some((messages, open)))),
        Err(failed) => {
            open.end(failed.code());
            Some((Err(failed), None))
        }
    }
}

/// Produces the messages; an empty one follows the digest.
async fn produce(store: Arc<Store>, caller: Caller, sender: Sender<Message>) {
    if let Err(failed) = send(&store, &caller, &sender).await {
        // Fails if the client is gone, which needs no response.
        let _ = sender.try_send(Err(failed));
    }
}

async fn send(store: &Arc<Store>, caller: &Caller, sender: &Sender<Message>) -> Result<(), Status> {
    let engine = store.engine.clone();
    let opened = blocking(move || SnapshotWriter::open(&engine, ETCD_CLUSTER_VERSION));
    let mut snapshot = opened.await?;
    // Protection may have begun before the revision of the snapshot.
    check(caller, store)?;
    let mut remaining_bytes = snapshot.size_bytes();
    tracing::info!(
        revision = snapshot.head().revision.0,
        bytes = remaining_bytes,
        "sends a snapshot"
    );
    loop {
        let (returned, taken) = blocking(move || {
            let taken = snapshot.take(PIECE_BYTES)?;
            Ok((snapshot, taken))
        })
        .await?;
        snapshot = returned;
        let mut piece = Bytes::from(taken);
        let is_end = piece.is_empty();
        while is_end || !piece.is_empty() {
            let blob = piece.split_to(piece.len().min(BLOB_BYTES));
            if blob.len() != DIGEST_BYTES {
                remaining_bytes -= blob.len() as u64;
            }
            let version = ETCD_CLUSTER_VERSION.to_owned();
            let message = pb::SnapshotResponse { header: None, remaining_bytes, blob, version };
            match timeout(IDLE_MAX, sender.send(Ok(message))).await {
                Ok(Ok(())) if !is_end => {}
                Ok(_ended) => return Ok(()),
                Err(_idle) => return Err(interrupted()),
            }
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    let done = spawn_blocking(work).await.map_err(|_panicked| interrupted())?;
    done.map_err(|error| status::rejection(&error))
}

fn interrupted() -> Status {
    status::rejection(&Error::DumpLost { reason: "it was not read for too long" })
}
