//! The body of an HTTP/1.1 request, which returns to its connection if the handler leaves it unread.
//!
//! hyper closes the connection of such a request after the response, without saying so in it. The
//! client's next request would then fail.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Beyond this, a new connection is cheaper. Go's server, and thus etcd, has the same limit.
const DISCARDED_BYTES_MAX: usize = 256 << 10;

/// The handler's side; empty after the end of the body.
pub(crate) struct Http1Body(Option<(Incoming, oneshot::Sender<Incoming>)>);

/// The connection's side.
pub(crate) struct UnreadBody(oneshot::Receiver<Incoming>);

impl Http1Body {
    pub(crate) fn new(body: Incoming) -> (Self, UnreadBody) {
        let (sender, receiver) = oneshot::channel();
        (Self(Some((body, sender))), UnreadBody(receiver))
    }

    pub(super) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context))
            .filter(|frame| !frame.as_ref().is_ok_and(Frame::is_trailers));
        if frame.is_none() {
            self.0 = None;
        }
        Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)))
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }
}

impl Drop for Http1Body {
    fn drop(&mut self) {
        if let Some((body, connection)) = self.0.take() {
            let _responded = connection.send(body);
        }
    }
}

impl UnreadBody {
    /// Reads what the handler has left; returns whether the connection can take another request.
    pub(crate) async fn discard(mut self, limit: Duration) -> bool {
        // Otherwise the body has ended, or the stream that responds still reads it.
        let Ok(body) = self.0.try_recv() else { return true };
        if body.size_hint().lower() > DISCARDED_BYTES_MAX as u64 {
            return false;
        }
        let mut rest = Limited::new(body, DISCARDED_BYTES_MAX);
        let reaches_end = async {
            while let Some(frame) = rest.frame().await {
                if frame.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(limit, reaches_end).await.unwrap_or(false)
    }
}
