//! gRPC reflection and its limits.

use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

use crate::served::{Served, serve, within};

/// Sends requests to the reflection service.
async fn reflect(
    served: &Served,
    asked: impl Stream<Item = ServerReflectionRequest> + Send + 'static,
) -> Result<Streaming<ServerReflectionResponse>, Status> {
    let mut reflection = ServerReflectionClient::new(served.channel.clone());
    reflection.server_reflection_info(asked).await.map(tonic::Response::into_inner)
}

fn list_services(host: String) -> ServerReflectionRequest {
    let message_request = Some(MessageRequest::ListServices(String::new()));
    ServerReflectionRequest { host, message_request }
}

#[tokio::test]
async fn reflection_lists_etcds_services() {
    let served = serve();
    let asked = tokio_stream::once(list_services(String::new()));
    let response = reflect(&served, asked).await.expect("a stream").message().await;
    let response = response.expect("an answer");
    let services = match response.and_then(|response| response.message_response) {
        Some(MessageResponse::ListServicesResponse(list)) => list.service,
        other => panic!("not a list: {other:?}"),
    };
    for name in ["KV", "Watch", "Lease", "Cluster", "Maintenance", "Auth"] {
        let full = format!("etcdserverpb.{name}");
        assert!(services.iter().any(|service| service.name == full), "{full} in {services:?}");
    }
}

#[tokio::test]
async fn open_reflection_requests_are_limited() {
    let served = serve();
    let long = tokio_stream::once(list_services("h".repeat(64 << 10)));
    let response = reflect(&served, long).await.expect("a stream").message().await;
    assert!(response.expect("the end of the stream").is_none(), "the request is too long");

    // Opens a stream that stays open until its sender is dropped.
    let open = || {
        let (asking, asked) = mpsc::channel(1);
        let responses = reflect(&served, ReceiverStream::new(asked));
        async { within("an answer", responses).await.map(|responses| (asking, responses)) }
    };
    let mut streams = Vec::new();
    let rejected = loop {
        assert!(streams.len() < 1_000, "the number of streams is not limited");
        match open().await {
            Ok(stream) => streams.push(stream),
            Err(rejected) => break rejected,
        }
    };
    let error = (rejected.code(), rejected.message());
    assert_eq!(error, (Code::ResourceExhausted, "etcdserver: too many requests"));
    drop(streams);
    let ended = async {
        while open().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    within("a new stream", ended).await;
}
