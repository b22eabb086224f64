//! The stream that renews leases. Each renewal gets its response before the next one is read.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{Command, LeaseId, Outcome};
use futures_util::stream::unfold;
use http::Response;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

use super::guard::Guard;
use super::{FrontRouter, rejection};
use crate::grpc::{self, MessageStream, Messages, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::service::mismatched;
use crate::status;
use crate::wire::etcdserverpb as pb;

struct Renewals {
    router: Arc<FrontRouter>,
    requests: MessageStream,
    open: OpenStream,
    guard: Guard,
    /// Leases that the client may renew.
    checked: HashSet<LeaseId>,
    ended: bool,
}

/// Handles a call until the client or the server ends it.
pub(super) async fn renew(
    router: &Arc<FrontRouter>,
    body: RequestBody,
    guard: Guard,
    open: OpenStream,
) -> Response<ReplyBody> {
    let mut requests = Messages::new(body, Arc::clone(&router.limits));
    let has_request = requests.has_started();
    let requests = requests.stream();
    let renewals = Renewals {
        router: Arc::clone(router),
        requests,
        open,
        guard,
        checked: HashSet::new(),
        ended: false,
    };
    let responses = Box::pin(unfold(renewals, |mut renewals| async move {
        let response = renewals.next().await?;
        Some((response, renewals))
    }));
    if has_request {
        grpc::replies_response_with_first(responses).await
    } else {
        grpc::replies_response(responses)
    }
}

impl Renewals {
    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.ended {
            return None;
        }
        let request = tokio::select! {
            biased;
            request = self.requests.next() => request,
            () = self.router.draining.cancelled() => Some(Err(status::stopped())),
        };
        let response = match request {
            Some(Ok(request)) => self.handle(&request).await,
            Some(Err(status)) => Err(status),
            None => {
                self.open.end(Code::Ok);
                return None;
            }
        };
        if let Err(status) = &response {
            self.ended = true;
            self.open.end(status.code());
        }
        Some(response)
    }

    async fn handle(&mut self, request: &Bytes) -> Result<Bytes, Status> {
        let call = self.open.call();
        call.received(request.len());
        let pb::LeaseKeepAliveRequest { id } = grpc::decode_of_stream(request)?;
        let lease = LeaseId(id);
        if !self.checked.contains(&lease) {
            self.guard.check_lease(&self.router.front, lease).await?;
        }
        let command = Command::LeaseKeepAlive { id: lease };
        let renewed = self.router.front.execute(command).await;
        match renewed.map_err(|error| rejection(&error))? {
            Outcome::LeaseKeepAlive { ttl_s, revision, .. } => {
                if ttl_s > 0 {
                    self.checked.insert(lease)
                } else {
                    self.checked.remove(&lease)
                };
                let header = self.router.header(revision);
                grpc::reply(&pb::LeaseKeepAliveResponse { header, id, ttl: ttl_s }, call)
            }
            outcome => Err(mismatched(&outcome)),
        }
    }
}
