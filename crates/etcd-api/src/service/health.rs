//! gRPC health checks, with the responses of etcd's gRPC library. There is one service, the server
//! itself; it is healthy while it responds.

use std::collections::HashMap;

use futures_util::stream::{once, unfold};
use http::Response;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::grpc::{self, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::status;
use crate::store::Store;
use crate::wire::health as pb;
use crate::wire::health::health_check_response::ServingStatus;

/// The service name of the server itself.
const SERVER: &str = "";

/// The health of a service; an unknown service is an error.
pub(crate) fn health_check(
    request: &pb::HealthCheckRequest,
) -> Result<pb::HealthCheckResponse, Status> {
    match health_of(&request.service) {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        serving => Ok(response(serving)),
    }
}

pub(crate) fn health_list() -> pb::HealthListResponse {
    let server = (SERVER.to_owned(), response(health_of(SERVER)));
    pb::HealthListResponse { statuses: HashMap::from([server]) }
}

/// Sends the health of a service once; the stream ends when the server stops.
pub(crate) async fn health_watch(
    store: &Store,
    body: RequestBody,
    draining: CancellationToken,
    mut open: OpenStream,
) -> Response<ReplyBody> {
    let first = match grpc::read_message(body, &store.limits).await {
        Ok(message) => {
            open.call().received(message.len());
            grpc::decode::<pb::HealthCheckRequest>(&message).and_then(|request| {
                grpc::reply(&response(health_of(&request.service)), open.call())
            })
        }
        Err(status) => Err(status),
    };
    if let Err(rejected) = first {
        open.end(rejected.code());
        return grpc::error_response(rejected);
    }
    let end = unfold(Some((draining, open)), |left| async move {
        let (draining, mut open) = left?;
        draining.cancelled().await;
        let stopped = status::stopped();
        open.end(stopped.code());
        Some((Err(stopped), None))
    });
    grpc::replies_response_with_first(Box::pin(once(async { first }).chain(end))).await
}

fn health_of(service: &str) -> ServingStatus {
    if service == SERVER { ServingStatus::Serving } else { ServingStatus::ServiceUnknown }
}

fn response(serving: ServingStatus) -> pb::HealthCheckResponse {
    pb::HealthCheckResponse { status: serving.into() }
}
