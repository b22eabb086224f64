//! The stream of an election's leaders and their values.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{Record, Revision};
use futures_util::stream::unfold;
use http::Response;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::steps::{Steps, end_of, oldest, prefix, revision};
use super::watched::Watched;
use crate::access::Caller;
use crate::grpc::{self, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::store::Store;
use crate::wire::KeyValue;
use crate::wire::v3electionpb::{LeaderRequest, LeaderResponse};

/// One Observe call.
struct Observer {
    store: Arc<Store>,
    caller: Caller,
    draining: CancellationToken,
    open: OpenStream,
    prefix: Bytes,
    /// The watched key of the leader.
    leader: Option<Watched>,
    queued: VecDeque<LeaderResponse>,
    ended: bool,
}

/// Handles an Observe call.
pub(crate) async fn observe(
    store: Arc<Store>,
    body: RequestBody,
    caller: Caller,
    draining: CancellationToken,
    mut open: OpenStream,
) -> Response<ReplyBody> {
    let request = grpc::read_message(body, &store.limits).await.and_then(|message| {
        open.call().received(message.len());
        grpc::decode::<LeaderRequest>(&message)
    });
    let prefix = match request {
        Ok(request) => prefix(&request.name),
        Err(rejected) => {
            open.end(rejected.code());
            return grpc::error_response(rejected);
        }
    };
    let (leader, queued) = (None, VecDeque::new());
    let observer = Observer { store, caller, draining, open, prefix, leader, queued, ended: false };
    grpc::replies_response(Box::pin(unfold(observer, |mut observer| async move {
        Some((observer.next().await?, observer))
    })))
}

impl Observer {
    /// The next response; an error is the last one.
    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.ended {
            return None;
        }
        let next = match self.next_leader().await {
            Ok(leader) => grpc::reply(&leader, self.open.call()),
            Err(error) => Err(error),
        };
        let Err(error) = &next else { return Some(next) };
        self.ended = true;
        // As in etcd, the stream just ends if the caller may not read the keys, or if they are
        // compacted; clients then observe again.
        let code = if error.code() == Code::Unknown { Code::Ok } else { error.code() };
        self.open.end(code);
        (code != Code::Ok).then_some(next)
    }

    async fn next_leader(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            if let Some(reply) = self.queued.pop_front() {
                return Ok(reply);
            }
            let steps =
                Steps { store: &self.store, caller: &self.caller, draining: &self.draining };
            let Some(watched) = &mut self.leader else {
                let (reply, key) = elected(steps, &self.prefix).await?;
                let from = revision(reply.header.as_ref()) + 1;
                self.leader = Some(Watched::new(steps, key, Bytes::new(), from)?);
                return Ok(reply);
            };
            let (revision, events) = watched.next(steps).await?;
            steps.check_readable(&self.prefix).await?;
            for event in events {
                if event.record.is_tombstone() {
                    self.leader = None;
                    break;
                }
                self.queued.push_back(response(steps, revision, event.record));
            }
        }
    }
}

/// The leader and its key, once there is one.
async fn elected(steps: Steps<'_>, prefix: &Bytes) -> Result<(LeaderResponse, Bytes), Status> {
    let found = steps.range(oldest(prefix)).await?;
    if let Some(leader) = found.kvs.into_iter().next() {
        let key = Bytes::copy_from_slice(leader.key());
        return Ok((LeaderResponse { header: found.header, kv: Some(leader) }, key));
    }
    let from = revision(found.header.as_ref());
    let mut watched = Watched::new(steps, prefix.clone(), end_of(prefix), from)?;
    loop {
        let (_, events) = watched.next(steps).await?;
        steps.check_readable(prefix).await?;
        if let Some(event) = events.into_iter().find(|event| !event.record.is_tombstone()) {
            let key = Bytes::copy_from_slice(event.record.key());
            return Ok((response(steps, event.record.mod_revision(), event.record), key));
        }
    }
}

fn response(steps: Steps<'_>, revision: Revision, leader: Record) -> LeaderResponse {
    LeaderResponse { header: steps.store.header(revision), kv: Some(KeyValue::whole(leader)) }
}
