//! The port of a server without data of its own ([`FrontEnd`]).
//!
//! Ranges are read here. All other calls on data need the server that orders the writes: it handles
//! them, and the others forward them to it. The responses are the same as the built-in engine's;
//! only what needs etcd's members, users or locks is not served.

mod calls;
mod guard;
mod maintenance;
mod pages;
mod renewals;
mod server;
mod watch;

use std::future::ready;
use std::io;
use std::sync::Arc;

use decube_engine::Revision;
use decube_front_end::{Error, FrontEnd};
use decube_tls::ClientName;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::Either;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use self::guard::Guard;
pub use self::server::{ClusterOptions, FrontEndError, FrontEndServer};
use crate::access::{Caller, FORWARDED};
use crate::forward::{Connection, FIND_INTERVAL, Link, no_leader_response};
use crate::gateway;
use crate::grpc::{self, Method, ReceiveLimits, ReplyBody, RequestBody, deadline};
use crate::metrics::{Call, Counters, OpenStream};
use crate::options::ServeOptions;
use crate::router::{Handler, ResponseFuture, code, unsupported_media_type};
use crate::status;
use crate::wire::etcdserverpb::ResponseHeader;
use crate::worker::Worker;

pub(crate) struct FrontRouter {
    front: Arc<FrontEnd>,
    options: Arc<ServeOptions>,
    limits: Arc<ReceiveLimits>,
    counters: Arc<Counters>,
    draining: CancellationToken,
    link: Link,
}

impl FrontRouter {
    pub(crate) fn new(front: Arc<FrontEnd>, worker: &Worker) -> Self {
        let options = Arc::clone(&worker.options);
        let limits = ReceiveLimits::new(
            options.message_bytes_max(),
            options.receive_buffer_bytes_max,
            options.receive_timeout,
        );
        let elections = Arc::clone(&front);
        let is_replaced = move |address: &str| {
            elections.other_writer().is_ok_and(|writer| writer.as_deref() != Some(address))
        };
        Self {
            front,
            limits: Arc::new(limits),
            counters: Arc::clone(&worker.counters),
            draining: worker.shared.draining.clone(),
            link: Link::new(&options, Arc::new(is_replaced)),
            options,
        }
    }

    /// A response header with this revision.
    #[expect(clippy::unnecessary_wraps, reason = "the field of every response is an option")]
    fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.front.cluster_id(),
            member_id: self.front.server_id(),
            revision: revision.0,
            raft_term: self.front.term(),
        })
    }

    fn counted(&self, method: Method) -> Call<'_> {
        Call { counters: &self.counters, method }
    }

    async fn dispatch(
        self: Arc<Self>,
        method: Method,
        request: Request<RequestBody>,
        name: Option<Arc<ClientName>>,
    ) -> Response<ReplyBody> {
        let guard = Guard::of(&self, name.as_ref(), request.headers());
        if needs_writer(method) {
            match self.writer(request.headers()).await {
                Ok(None) => {}
                Ok(Some(connection)) => {
                    let mut request = request.map(Either::Left);
                    guard.mark_forwarded(&self.front, request.headers_mut());
                    request.headers_mut().insert(&FORWARDED, HeaderValue::from_static("1"));
                    return self.link.send(connection, request).await;
                }
                Err(rejection) => return rejection,
            }
        }
        let body = request.into_body();
        let open = || OpenStream::new(&self.counters, method);
        match method {
            Method::Watch => watch::watch(&self, body, guard, open()),
            Method::LeaseKeepAlive => renewals::renew(&self, body, guard, open()).await,
            _ => self.unary(method, body, guard).await,
        }
    }

    /// The connection to the server that writes, or `None` if it is this one. Waits for an election.
    async fn writer(&self, headers: &HeaderMap) -> Result<Option<Connection>, Response<ReplyBody>> {
        let is_forwarded = headers.contains_key(&FORWARDED);
        let mut failure = io::Error::other("no server orders the writes");
        let finding = async {
            loop {
                match self.front.other_writer() {
                    Ok(None) => return Ok(None),
                    Ok(Some(_)) if is_forwarded => {
                        return Err(io::Error::other("the call was already forwarded"));
                    }
                    Ok(Some(address)) => match self.link.connect(address).await {
                        Ok(connection) => return Ok(Some(connection)),
                        Err(error) => failure = error,
                    },
                    Err(_nobody) => {}
                }
                sleep(FIND_INTERVAL).await;
            }
        };
        let found = timeout(self.options.primary_timeout, finding).await;
        found.unwrap_or(Err(failure)).map_err(|error| no_leader_response(&error))
    }
}

impl Handler for FrontRouter {
    fn options(&self) -> &ServeOptions {
        &self.options
    }

    fn limits(&self) -> &Arc<ReceiveLimits> {
        &self.limits
    }

    fn user_of(&self, name: Option<&Arc<ClientName>>, headers: &HeaderMap) -> Option<String> {
        // Whether the store is open is known only after a read, so anonymous clients are one user.
        let principal =
            Caller::of(name, headers).principal(Some(self.front.secret()), &self.options);
        Some(principal.name().to_owned())
    }

    fn handle(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        name: Option<&Arc<ClientName>>,
    ) -> ResponseFuture {
        let router = Arc::clone(self);
        let path = request.uri().path();
        let Some(method) = Method::find(path) else {
            if grpc::is_grpc(request.headers()) {
                return Box::pin(ready(Ok(grpc::error_response(status::unimplemented(path)))));
            }
            if gateway::has(path) {
                let reply = gateway::handle(router, request, name.cloned());
                return Box::pin(async { Ok(reply.await) });
            }
            let path = path.to_owned();
            return Box::pin(async move { Ok(router.page(&path).await) });
        };
        if !grpc::is_grpc(request.headers()) {
            return Box::pin(ready(Ok(unsupported_media_type())));
        }
        self.counters.start(method);
        let limit = deadline::timeout(request.headers());
        let name = name.cloned();
        Box::pin(async move {
            let counters = Arc::clone(&router.counters);
            let pending = router.dispatch(method, request, name);
            let response = match limit {
                Ok(Some(limit)) if method.kind() == "unary" => {
                    let reply = timeout(limit, pending).await;
                    reply.unwrap_or_else(|_late| grpc::error_response(deadline::exceeded()))
                }
                Ok(_) => pending.await,
                Err(rejected) => grpc::error_response(rejected),
            };
            // Streams count themselves.
            if method.kind() == "unary" {
                counters.handle(method, code(response.headers()));
            }
            Ok(response)
        })
    }
}

/// Whether only the server that orders the writes can respond.
fn needs_writer(method: Method) -> bool {
    matches!(
        method,
        Method::Put
            | Method::Alarm
            | Method::Txn
            | Method::DeleteRange
            | Method::Compact
            | Method::Watch
            | Method::LeaseGrant
            | Method::LeaseRevoke
            | Method::LeaseKeepAlive
            | Method::LeaseTimeToLive
            | Method::LeaseLeases
    )
}

/// Converts an error to etcd's. Clients repeat a request only if it was certainly not executed.
fn rejection(error: &Error) -> Status {
    match error {
        Error::Rejected(error) => status::rejection(error),
        Error::NotLeader => status::no_leader(),
        Error::Unavailable { reason } => {
            tracing::warn!(%reason, "a request fails");
            Status::unavailable(format!("etcdserver: {reason}"))
        }
        Error::Unsupported { reason } => {
            Status::failed_precondition(format!("etcdserver: the storage cluster: {reason}"))
        }
        Error::Unknown { reason } => {
            tracing::warn!(%reason, "the outcome of a request is unknown");
            status::connection_lost()
        }
    }
}

/// Rejects a call that this kind of store does not have.
fn unsupported(method: Method) -> Status {
    let name = method.name();
    Status::new(
        Code::Unimplemented,
        format!("etcdserver: {name} is not available with store.backend tikv or postgres"),
    )
}
