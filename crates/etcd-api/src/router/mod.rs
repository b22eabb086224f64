//! Routes requests by their path.

mod members;
mod reflection;
mod standby;
mod unary;
mod users;

use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use decube_http2::Budget;
use decube_tls::{ClientName, ServerTls};
use http::{HeaderMap, Request, Response};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use self::reflection::Reflection;
pub(crate) use self::unary::add_version;
use crate::access::{Caller, Revocations};
use crate::auth::Users;
use crate::forward::{self, Forwarder};
use crate::gateway;
use crate::grpc::{self, Method, ReceiveLimits, ReplyBody, RequestBody, deadline};
use crate::members::Members;
use crate::metrics::{Call, CheckResults, Counters, OpenStream};
use crate::options::ServeOptions;
use crate::service;
use crate::status;
use crate::store::Store;

/// The future response to one request.
pub(crate) type ResponseFuture =
    Pin<Box<dyn Future<Output = Result<Response<ReplyBody>, Infallible>> + Send>>;

/// Handles the requests of a port. There is one implementation for each kind of store.
pub(crate) trait Handler: Send + Sync + 'static {
    fn options(&self) -> &ServeOptions;

    fn limits(&self) -> &Arc<ReceiveLimits>;

    /// The user for whom the budget counts a connection with this certificate and these headers;
    /// `None` for an unknown client.
    fn user_of(&self, name: Option<&Arc<ClientName>>, headers: &HeaderMap) -> Option<String>;

    /// Handles any request. `name` is the user in the client's certificate. The future is boxed
    /// here, while it is small, because the transport moves it several times before the first poll.
    fn handle(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        name: Option<&Arc<ClientName>>,
    ) -> ResponseFuture;
}

pub(crate) struct Router {
    store: Arc<Store>,
    counters: Arc<Counters>,
    draining: CancellationToken,
    forwarder: Forwarder,
    pages: crate::http::Pages,
    reflection: Reflection,
}

/// State that all workers share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) counters: Arc<[Arc<Counters>]>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) checks: Arc<CheckResults>,
    pub(crate) draining: CancellationToken,
    pub(crate) users: Arc<Users>,
    pub(crate) members: Arc<Members>,
    pub(crate) revocations: Revocations,
    /// The TLS configuration; `None`: without TLS.
    pub(crate) tls: Option<ServerTls>,
}

impl Router {
    pub(crate) fn new(
        store: Arc<Store>,
        counters: Arc<Counters>,
        shared: &Shared,
    ) -> Result<Self, tonic_reflection::server::Error> {
        Ok(Self {
            forwarder: Forwarder::new(&store),
            pages: crate::http::Pages::new(Arc::clone(&store), shared),
            reflection: Reflection::new()?,
            draining: shared.draining.clone(),
            store,
            counters,
        })
    }

    /// Handles a call with a client's time limit. Clients end streams themselves.
    fn respond_within(
        self: &Arc<Self>,
        client_timeout: Duration,
        method: Method,
        pending: ResponseFuture,
    ) -> ResponseFuture {
        if method.kind() != "unary" {
            return pending;
        }
        let router = Arc::clone(self);
        Box::pin(async move {
            let reply = timeout(client_timeout, pending).await;
            reply.unwrap_or_else(|_late| Ok(router.reject(method, deadline::exceeded())))
        })
    }

    fn reject(&self, method: Method, rejected: Status) -> Response<ReplyBody> {
        self.counters.handle(method, rejected.code());
        grpc::error_response(rejected)
    }

    fn dispatch(
        self: &Arc<Self>,
        method: Method,
        request: Request<RequestBody>,
        caller: Caller,
    ) -> ResponseFuture {
        let router = Arc::clone(self);
        if !self.store.engine.takes_writes() && forward::may_need_primary(method) {
            return Box::pin(async move {
                Ok(router.handle_as_standby(method, request, &caller).await)
            });
        }
        if matches!(method, Method::Reflection | Method::ReflectionAlpha) {
            return self.reflect(method, request);
        }
        let body = request.into_body();
        if method == Method::LeaseKeepAlive {
            return Box::pin(async move { Ok(router.keep_alive(body, caller).await) });
        }
        if method == Method::Watch {
            return Box::pin(ready(Ok(self.watch(body, caller))));
        }
        if method == Method::Observe {
            return Box::pin(async move { Ok(router.observe(body, caller).await) });
        }
        if method == Method::HealthWatch {
            return Box::pin(async move { Ok(router.health_watch(body).await) });
        }
        if method == Method::Snapshot {
            let open = OpenStream::new(&self.counters, method);
            return Box::pin(async move {
                Ok(service::snapshot(&router.store, body, caller, open).await)
            });
        }
        Box::pin(async move {
            let response = router.unary(method, body, &caller).await;
            router.count(method, &response);
            Ok(response)
        })
    }

    fn reflect(self: &Arc<Self>, method: Method, request: Request<RequestBody>) -> ResponseFuture {
        let reply = match self.reflection.handle(method, request) {
            Ok(reply) => reply,
            Err(rejected) => return Box::pin(ready(Ok(self.reject(method, rejected)))),
        };
        let router = Arc::clone(self);
        Box::pin(async move {
            let response = reply.await.map(ReplyBody::Tonic);
            // tonic handles the messages, so only the call is counted.
            router.counters.handle(method, code(response.headers()));
            Ok(response)
        })
    }

    async fn keep_alive(&self, body: RequestBody, caller: Caller) -> Response<ReplyBody> {
        let open = OpenStream::new(&self.counters, Method::LeaseKeepAlive);
        let requests = grpc::Messages::new(body, Arc::clone(&self.store.limits));
        let renewer = service::EngineRenewer { store: Arc::clone(&self.store), caller };
        service::keep_alive(renewer, requests, self.draining.clone(), open).await
    }

    fn watch(&self, body: RequestBody, caller: Caller) -> Response<ReplyBody> {
        let open = OpenStream::new(&self.counters, Method::Watch);
        service::watch(Arc::clone(&self.store), body, caller, self.draining.clone(), open)
    }

    async fn observe(&self, body: RequestBody, caller: Caller) -> Response<ReplyBody> {
        let open = OpenStream::new(&self.counters, Method::Observe);
        let store = match self.store.for_call(Method::Observe, &caller) {
            Ok(store) => Arc::clone(&store),
            Err(rejected) => return grpc::error_response(rejected),
        };
        let draining = self.draining.clone();
        service::coordination::observe(store, body, caller, draining, open).await
    }

    /// The counters for the messages of a call.
    fn counted(&self, method: Method) -> Call<'_> {
        Call { counters: &self.counters, method }
    }

    async fn health_watch(&self, body: RequestBody) -> Response<ReplyBody> {
        let open = OpenStream::new(&self.counters, Method::HealthWatch);
        service::health_watch(&self.store, body, self.draining.clone(), open).await
    }

    /// Counts a completed call; streamed responses are counted when they end.
    fn count(&self, method: Method, response: &Response<ReplyBody>) {
        if !matches!(response.body(), ReplyBody::Chunked(_)) {
            self.counters.handle(method, code(response.headers()));
        }
    }
}

impl Handler for Router {
    fn options(&self) -> &ServeOptions {
        &self.store.options
    }

    fn limits(&self) -> &Arc<ReceiveLimits> {
        &self.store.limits
    }

    fn user_of(&self, name: Option<&Arc<ClientName>>, headers: &HeaderMap) -> Option<String> {
        let mut caller = Caller::of(name, headers);
        caller.read_credentials(headers);
        self.store.user_of(&caller)
    }

    fn handle(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        name: Option<&Arc<ClientName>>,
    ) -> ResponseFuture {
        let path = request.uri().path();
        let Some(method) = Method::find(path) else {
            let response = if grpc::is_grpc(request.headers()) {
                grpc::error_response(status::unimplemented(path))
            } else if gateway::has(path) {
                let reply = gateway::handle(Arc::clone(self), request, name.cloned());
                return Box::pin(async { Ok(reply.await) });
            } else {
                self.pages.handle(request.method(), request.uri(), &self.counters)
            };
            return Box::pin(ready(Ok(response)));
        };
        if !grpc::is_grpc(request.headers()) {
            return Box::pin(ready(Ok(unsupported_media_type())));
        }
        self.counters.start(method);
        self.counters.clients.count(method, request.headers());
        let mut caller = Caller::of(name, request.headers());
        // Authentication may be turned on during a long call.
        let is_long = method.kind() != "unary" || matches!(method, Method::Lock | Method::Campaign);
        if is_long || self.store.engine.auth_is_enabled() {
            caller.read_credentials(request.headers());
        }
        match deadline::timeout(request.headers()) {
            Ok(None) => self.dispatch(method, request, caller),
            Ok(Some(client_timeout)) => {
                let pending = self.dispatch(method, request, caller);
                self.respond_within(client_timeout, method, pending)
            }
            Err(rejected) => Box::pin(ready(Ok(self.reject(method, rejected)))),
        }
    }
}

/// The code of a response. Errors are in the headers, success in the trailers.
pub(crate) fn code(headers: &HeaderMap) -> Code {
    headers.get("grpc-status").map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

pub(crate) fn unsupported_media_type() -> Response<ReplyBody> {
    let mut response = Response::new(ReplyBody::Plain("this is gRPC\n".into()));
    *response.status_mut() = http::StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}
