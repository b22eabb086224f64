//! The stream that renews leases. Each renewal gets its response before the next one is read.

use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{Command, LeaseId, Outcome};
use futures_util::stream::unfold;
use http::Response;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::mismatched;
use crate::access::Caller;
use crate::grpc::{self, Messages, Method, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;

/// One keep-alive stream.
pub(crate) struct Renewals {
    store: Arc<Store>,
    requests: Messages<RequestBody>,
    caller: Caller,
    draining: CancellationToken,
    open: OpenStream,
    ended: bool,
}

impl Renewals {
    pub(crate) fn new(
        store: Arc<Store>,
        body: RequestBody,
        caller: Caller,
        draining: CancellationToken,
        open: OpenStream,
    ) -> Self {
        let requests = Messages::new(body, Arc::clone(&store.limits));
        Self { store, requests, caller, draining, open, ended: false }
    }

    /// The response, which ends when the client or the server ends it.
    pub(crate) async fn respond(mut self) -> Response<ReplyBody> {
        if self.requests.has_started() {
            grpc::replies_response_with_first(self.responses()).await
        } else {
            grpc::replies_response(self.responses())
        }
    }

    /// Responses until the client sends no more or the server stops.
    fn responses(self) -> grpc::ReplyStream {
        Box::pin(unfold(self, |mut renewals| async move {
            let response = renewals.next().await?;
            Some((response, renewals))
        }))
    }

    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.ended {
            return None;
        }
        let request = if self.draining.is_cancelled() {
            Err(status::stopped())
        } else {
            tokio::select! {
                biased;
                request = self.requests.next() => request,
                () = self.draining.cancelled() => Err(status::stopped()),
            }
        };
        let response = match request {
            Ok(Some(request)) => self.handle(request).await,
            Ok(None) => {
                self.open.end(Code::Ok);
                return None;
            }
            Err(status) => Err(status),
        };
        if let Err(status) = &response {
            self.ended = true;
            self.open.end(status.code());
        }
        Some(response)
    }

    async fn handle(&mut self, request: Bytes) -> Result<Bytes, Status> {
        let call = self.open.call();
        call.received(request.len());
        let request = grpc::decode_of_stream(&request)?;
        grpc::reply(&renew(&self.store, &self.caller, &request).await?, call)
    }
}

async fn renew(
    store: &Arc<Store>,
    caller: &Caller,
    request: &pb::LeaseKeepAliveRequest,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let store = store.for_call(Method::LeaseKeepAlive, caller)?;
    caller.check_lease(&store, LeaseId(request.id))?;
    // The revision before the renewal: a lease that ends during it must not look renewed at a
    // later revision.
    let header = store.header(store.engine.revision());
    let command = Command::LeaseKeepAlive { id: LeaseId(request.id) };
    match store.execute(command).await? {
        Outcome::LeaseKeepAlive { ttl_s, .. } => {
            Ok(pb::LeaseKeepAliveResponse { header, id: request.id, ttl: ttl_s })
        }
        outcome => Err(mismatched(&outcome)),
    }
}
