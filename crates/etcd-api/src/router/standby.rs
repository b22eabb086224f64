//! Calls to a standby, which forwards most of them to the primary.

use decube_engine::Revision;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{Either, Full};

use super::Router;
use crate::access::Caller;
use crate::forward::Target;
use crate::grpc::{self, Method, ReplyBody, RequestBody};
use crate::wire::etcdserverpb as pb;

/// The revision of a store without any write.
const EMPTY_STORE: Revision = Revision(1);

/// Memory for a header, without its name and value.
const HEADER_BYTES: usize = 96;

impl Router {
    /// Handles a call that may need the primary.
    pub(super) async fn handle_as_standby(
        &self,
        method: Method,
        request: Request<RequestBody>,
        caller: &Caller,
    ) -> Response<ReplyBody> {
        // The headers are kept while the call waits for a primary, and compression may have made
        // them much smaller on the wire.
        let _room = match self.store.limits.reserve(kept_bytes(request.headers())) {
            Ok(room) => room,
            Err(shed) => return self.reject(method, shed),
        };
        let response = match method {
            Method::Range | Method::RangeStream => {
                self.range_as_standby(method, request, caller).await
            }
            _ => match self.forwarder.target(caller).await {
                Ok(Target::Primary(connection)) => {
                    let request = request.map(Either::Left);
                    self.forwarder.forward(connection, request, caller).await
                }
                // These streams count themselves.
                Ok(Target::Local) if method == Method::LeaseKeepAlive => {
                    return self.keep_alive(request.into_body(), caller.clone()).await;
                }
                Ok(Target::Local) if method == Method::Observe => {
                    return self.observe(request.into_body(), caller.clone()).await;
                }
                Ok(Target::Local) => self.unary(method, request.into_body(), caller).await,
                Err(rejection) => rejection,
            },
        };
        self.count(method, &response);
        response
    }

    /// A standby serves only serializable reads itself, and none before it has any data.
    async fn range_as_standby(
        &self,
        method: Method,
        request: Request<RequestBody>,
        caller: &Caller,
    ) -> Response<ReplyBody> {
        let (mut parts, body) = request.into_parts();
        let message = match grpc::read_message(body, &self.store.limits).await {
            Ok(message) => message,
            Err(status) => return grpc::error_response(status),
        };
        let serializable = grpc::decode::<pb::RangeRequest>(&message);
        let body = Full::new(grpc::framed(&message));
        let has_data = self.store.engine.revision() > EMPTY_STORE;
        if has_data && serializable.is_ok_and(|range| range.serializable) {
            return self.range(method, body, caller).await;
        }
        // The message may have been compressed, and may wait for a long time.
        let _room = match self.store.limits.reserve(message.len()) {
            Ok(room) => room,
            Err(shed) => return grpc::error_response(shed),
        };
        match self.forwarder.target(caller).await {
            Ok(Target::Primary(connection)) => {
                // These headers describe the original body.
                parts.headers.remove(CONTENT_LENGTH);
                parts.headers.remove("grpc-encoding");
                let request = Request::from_parts(parts, Either::Right(body));
                self.forwarder.forward(connection, request, caller).await
            }
            Ok(Target::Local) => self.range(method, body, caller).await,
            Err(rejection) => rejection,
        }
    }
}

/// Approximate memory size of headers.
fn kept_bytes(headers: &HeaderMap) -> usize {
    let each = |(name, value): (&HeaderName, &HeaderValue)| {
        HEADER_BYTES + name.as_str().len() + value.len()
    };
    headers.iter().map(each).sum()
}
