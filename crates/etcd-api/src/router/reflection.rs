//! gRPC reflection, which describes services and messages. tonic implements it.
//!
//! tonic buffers a request until it is complete, so the number and size of open requests are
//! limited.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::body::Body;
use tonic_reflection::server::{Builder, Error};
use tower_service::Service;

use crate::grpc::{Method, RequestBody};
use crate::status;

/// Size limit; a request contains the name of a file or a symbol.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Limit for one worker. A client opens one stream, and closes it after its questions.
const STREAMS_MAX: usize = 256;

type TonicFuture = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// A generated tonic service of any type.
type TonicService = Arc<dyn Fn(Request<Body>) -> TonicFuture + Send + Sync>;

/// gRPC server reflection, in both protocol versions that clients use.
pub(super) struct Reflection {
    v1: TonicService,
    alpha: TonicService,
    room: Arc<Semaphore>,
}

impl Reflection {
    pub(super) fn new() -> Result<Self, Error> {
        let v1 = builder().build_v1()?.max_decoding_message_size(REQUEST_BYTES_MAX);
        let alpha = builder().build_v1alpha()?.max_decoding_message_size(REQUEST_BYTES_MAX);
        let room = Arc::new(Semaphore::new(STREAMS_MAX));
        Ok(Self { v1: erased(v1), alpha: erased(alpha), room })
    }

    /// Responses in the protocol version of `method`.
    ///
    /// This worker has too many open reflection streams.
    pub(super) fn handle(
        &self,
        method: Method,
        request: Request<RequestBody>,
    ) -> Result<TonicFuture, Status> {
        let room = Arc::clone(&self.room).try_acquire_owned();
        let room = room.map_err(|_taken| status::too_many_requests())?;
        let request = request.map(|body| Body::new(LimitedBody { body, _room: room }));
        let service = if method == Method::Reflection { &self.v1 } else { &self.alpha };
        Ok(service(request))
    }
}

/// A request body that counts toward the limit until it is dropped.
struct LimitedBody {
    body: RequestBody,
    _room: OwnedSemaphorePermit,
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

fn builder() -> Builder<'static> {
    Builder::configure().register_encoded_file_descriptor_set(crate::wire::DESCRIPTORS)
}

fn erased<S>(service: S) -> TonicService
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send,
{
    Arc::new(move |request| {
        // A generated service is always ready.
        let reply = service.clone().call(request);
        Box::pin(async move {
            match reply.await {
                Ok(response) => response,
                Err(never) => match never {},
            }
        })
    })
}
