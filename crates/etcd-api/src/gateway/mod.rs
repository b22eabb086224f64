//! etcd's JSON gateway, below `/v3/`: the same calls as over gRPC, with JSON instead of protobuf.
//!
//! A request becomes a gRPC call of the same router, so that limits, metrics, access control and
//! forwarding apply to it without code of their own. Its response is converted back. Streams have
//! one JSON object per line.

mod call;
mod json;
mod object;
mod pages;
mod responses;
mod routes;
mod values;

use std::sync::Arc;

use decube_tls::ClientName;
use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use tonic::{Code, Status};

pub(crate) use self::routes::has;
use crate::grpc::{ReplyBody, RequestBody};
use crate::router::Handler;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Handles a request to the gateway.
pub(crate) async fn handle(
    router: Arc<impl Handler>,
    request: Request<RequestBody>,
    name: Option<Arc<ClientName>>,
) -> Response<ReplyBody> {
    if let Err(rejected) = pages::check(&request, router.options()) {
        return rejected;
    }
    if request.method() == Method::OPTIONS {
        return Response::default();
    }
    let Some(method) = routes::find(request.uri().path()) else {
        return error(&Status::not_found("Not Found"));
    };
    if request.method() != Method::POST {
        return error(&Status::unimplemented("Method Not Allowed"));
    }
    let converted = if method.is_client_streaming() {
        Ok(call::stream(&method, request, router.limits()))
    } else {
        call::unary(&method, request, router.limits()).await
    };
    let response = match converted {
        Ok(call) => match router.handle(call, name.as_ref()).await {
            Ok(response) => response,
            Err(never) => match never {},
        },
        Err(rejected) => return error(&rejected),
    };
    let responses = responses::JsonResponses::new(method.output(), response);
    if method.is_server_streaming() { responses.stream().await } else { responses.single().await }
}

/// A response with only an error.
fn error(status: &Status) -> Response<ReplyBody> {
    let mut response = respond(http_status(status.code()), json::error(status).into());
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, message);
    }
    response
}

fn respond(status: StatusCode, json: Vec<u8>) -> Response<ReplyBody> {
    let mut response = Response::new(ReplyBody::Plain(json.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// The HTTP status of a gRPC code, as in etcd.
fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
