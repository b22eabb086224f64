//! The stream that renews leases.
//!
//! Clients renew all their leases on one stream. So requests that have arrived run together and
//! share a commit; their responses keep their order.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{Command, LeaseId, Outcome};
use futures_util::future::join_all;
use futures_util::stream::{Fuse, unfold};
use futures_util::{FutureExt as _, StreamExt as _};
use http::Response;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::mismatched;
use crate::access::Caller;
use crate::grpc::{self, MessageStream, Messages, Method, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;

/// Hundreds of streams with full batches still fit into the writer's queue.
const BATCH_MAX: usize = 64;

pub(crate) type Renewed = Result<pb::LeaseKeepAliveResponse, Status>;

/// Renews the leases of one client.
pub(crate) trait Renewer: Send + Sync + 'static {
    fn renew(&self, lease: LeaseId) -> impl Future<Output = Renewed> + Send;
}

/// Handles a call until the client or the server ends it.
pub(crate) async fn keep_alive(
    renewer: impl Renewer,
    mut requests: Messages<RequestBody>,
    draining: CancellationToken,
    open: OpenStream,
) -> Response<ReplyBody> {
    let has_request = requests.has_started();
    let (requests, queued) = (requests.stream().fuse(), VecDeque::new());
    let renewals = Renewals { renewer, requests, draining, open, queued, ended: false };
    let responses = Box::pin(unfold(renewals, |mut renewals| async move {
        Some((renewals.next().await?, renewals))
    }));
    if has_request {
        grpc::replies_response_with_first(responses).await
    } else {
        grpc::replies_response(responses)
    }
}

struct Renewals<R> {
    renewer: R,
    requests: Fuse<MessageStream>,
    draining: CancellationToken,
    open: OpenStream,
    queued: VecDeque<Renewed>,
    ended: bool,
}

impl<R: Renewer> Renewals<R> {
    /// The next response; an error is the last one.
    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.ended {
            return None;
        }
        if self.queued.is_empty() {
            let (batch, renewer) = (self.read_batch().await, &self.renewer);
            let renewals =
                batch.into_iter().map(|lease| async move { renewer.renew(lease?).await });
            self.queued = join_all(renewals).await.into();
        }
        let Some(renewed) = self.queued.pop_front() else {
            self.open.end(Code::Ok);
            return None;
        };
        let response = renewed.and_then(|renewed| grpc::reply(&renewed, self.open.call()));
        if let Err(status) = &response {
            self.ended = true;
            self.open.end(status.code());
        }
        Some(response)
    }

    /// Waits for a request, and adds those that have arrived too. Empty: the client sends no more.
    async fn read_batch(&mut self) -> Vec<Result<LeaseId, Status>> {
        let first = self.draining.run_until_cancelled(self.requests.next()).await;
        let mut next = first.unwrap_or_else(|| Some(Err(status::stopped())));
        let mut batch = Vec::new();
        while let Some(request) = next.take() {
            let lease = request.and_then(|request| self.decode(&request));
            if lease.is_ok() && batch.len() + 1 < BATCH_MAX {
                next = self.requests.next().now_or_never().flatten();
            }
            batch.push(lease);
        }
        batch
    }

    fn decode(&self, request: &Bytes) -> Result<LeaseId, Status> {
        self.open.call().received(request.len());
        let pb::LeaseKeepAliveRequest { id } = grpc::decode_of_stream(request)?;
        Ok(LeaseId(id))
    }
}

/// Renews leases in this server's engine.
pub(crate) struct EngineRenewer {
    pub(crate) store: Arc<Store>,
    pub(crate) caller: Caller,
}

impl Renewer for EngineRenewer {
    async fn renew(&self, lease: LeaseId) -> Renewed {
        let store = self.store.for_call(Method::LeaseKeepAlive, &self.caller)?;
        self.caller.check_lease(&store, lease)?;
        // The revision before the renewal: a lease that ends during it must not look renewed at a
        // later revision.
        let header = store.header(store.engine.revision());
        match store.execute(Command::LeaseKeepAlive { id: lease }).await? {
            Outcome::LeaseKeepAlive { ttl_s, .. } => {
                Ok(pb::LeaseKeepAliveResponse { header, id: lease.0, ttl: ttl_s })
            }
            outcome => Err(mismatched(&outcome)),
        }
    }
}
