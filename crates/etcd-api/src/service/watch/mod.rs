//! The Watch service. Each gRPC stream has one engine stream, without a task or channel between
//! them. The response stream is polled when the client accepts more data. If a client stops
//! reading, nothing more is taken from the engine, whose queue is bounded: its watchers continue
//! from history.

mod charges;
mod fragment;
mod outgoing;
mod permitted;
mod progress;
mod protected;
mod stream;
mod throttle;

use std::sync::Arc;

use http::Response;
use tokio_util::sync::CancellationToken;

pub(crate) use self::charges::WatcherCharges;
pub(crate) use self::fragment::split;
pub(crate) use self::outgoing::Outgoing;
pub(crate) use self::progress::ProgressNotices;
use self::stream::WatchResponses;
pub(crate) use self::stream::rejection;
use crate::access::Caller;
use crate::grpc::{self, Messages, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::store::Store;

/// Handles a Watch call, until the client or the server ends it.
pub(crate) fn watch(
    store: Arc<Store>,
    body: RequestBody,
    caller: Caller,
    draining: CancellationToken,
    mut open: OpenStream,
) -> Response<ReplyBody> {
    let requests = Messages::new(body, Arc::clone(&store.limits)).stream();
    match store.watch_stream() {
        Ok(watchers) => {
            let responses = WatchResponses::new(store, watchers, requests, caller, draining, open);
            grpc::replies_response(Box::pin(responses))
        }
        Err(status) => {
            open.end(status.code());
            grpc::error_response(status)
        }
    }
}
