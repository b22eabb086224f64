//! Timestamps from the placement driver: all callers that wait share one request.

use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::attempts::Attempts;
use super::channels;
use super::driver::{Driver, Leader, describe};
use super::wire::pdpb::{TsoRequest, TsoResponse};
use crate::{Error, Timestamp};

/// Callers that may wait; further ones wait for a slot in the queue.
const WAITING_MAX: usize = 10_000;

/// Time limit of one response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of bits of the logical part.
const LOGICAL_BITS: u32 = 18;

type Waiting = oneshot::Sender<Result<Timestamp, String>>;

/// The queue of the task that fetches timestamps. The task ends with it.
pub(super) struct Timestamps {
    queue: mpsc::Sender<Waiting>,
    /// The newest timestamp, and when it arrived.
    newest: Mutex<(Timestamp, Instant)>,
}

impl Timestamps {
    pub(super) fn start(driver: Arc<Driver>) -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(serve(driver, waiting));
        Self { queue, newest: Mutex::new((Timestamp(0), Instant::now())) }
    }

    /// Estimates the age of a timestamp, without a call and without this machine's wall clock.
    pub(super) fn age_ms(&self, timestamp: Timestamp) -> u64 {
        let (newest, arrived) = *self.newest.lock();
        let elapsed_ms = u64::try_from(arrived.elapsed().as_millis()).unwrap_or(u64::MAX);
        milliseconds(newest.0).saturating_add(elapsed_ms).saturating_sub(milliseconds(timestamp.0))
    }

    pub(super) async fn next(&self, attempts: &mut Attempts) -> Result<Timestamp, Error> {
        loop {
            let (reply, receiver) = oneshot::channel();
            // Both fail only if the runtime ends.
            let queued = self.queue.send(reply).await.is_ok();
            let reply = if queued { receiver.await.ok() } else { None };
            match reply {
                Some(Ok(timestamp)) => {
                    let mut newest = self.newest.lock();
                    *newest = (*newest).max((timestamp, Instant::now()));
                    return Ok(timestamp);
                }
                Some(Err(reason)) => attempts.pause(reason).await?,
                None => return Err(Error::Unavailable { reason: "the server stops".into() }),
            }
        }
    }
}

async fn serve(driver: Arc<Driver>, mut waiting: mpsc::Receiver<Waiting>) {
    let mut stream = None;
    let mut callers = Vec::new();
    while waiting.recv_many(&mut callers, WAITING_MAX).await > 0 {
        let count = u32::try_from(callers.len()).unwrap_or(u32::MAX);
        let fetched = timeout(RESPONSE_TIMEOUT, fetch(&driver, &mut stream, count)).await;
        let fetched = fetched.unwrap_or_else(|_late| Err(Status::deadline_exceeded("no answer")));
        match fetched {
            Ok(last) => {
                let first = last + 1 - u64::from(count);
                for (timestamp, caller) in (first..).zip(callers.drain(..)) {
                    // A caller may have gone.
                    let _ = caller.send(Ok(Timestamp(timestamp)));
                }
            }
            Err(status) => {
                stream = None;
                driver.forget_leader();
                for caller in callers.drain(..) {
                    let _ = caller.send(Err(describe(&status)));
                }
            }
        }
    }
}

/// An open call.
struct Stream {
    leader: Leader,
    requests: mpsc::Sender<TsoRequest>,
    responses: Streaming<TsoResponse>,
}

/// Returns the last of `count` new timestamps.
async fn fetch(driver: &Driver, stream: &mut Option<Stream>, count: u32) -> Result<u64, Status> {
    let ended = || Status::unavailable("the placement driver ended the stream");
    let open = match stream {
        Some(open) => {
            let request = TsoRequest { header: Some(open.leader.header()), count };
            open.requests.send(request).await.map_err(|_closed| ended())?;
            open
        }
        None => stream.insert(open(driver, count).await?),
    };
    let reply = open.responses.next().await.ok_or_else(ended)??;
    let timestamp = reply.timestamp.ok_or_else(|| Status::internal("an empty answer"))?;
    if reply.count != count {
        return Err(Status::internal("the number of timestamps is wrong"));
    }
    let physical = u64::try_from(timestamp.physical).unwrap_or_default();
    Ok((physical << LOGICAL_BITS) + u64::try_from(timestamp.logical).unwrap_or_default())
}

/// Opens the stream. Its first request precedes the response's headers.
async fn open(driver: &Driver, count: u32) -> Result<Stream, Status> {
    let leader = driver.leader().await?;
    let (requests, receiver) = mpsc::channel(1);
    let first = TsoRequest { header: Some(leader.header()), count };
    requests.try_send(first).map_err(|_full| Status::internal("the new queue is full"))?;
    let mut client = channels::client(leader.channel.clone()).await?;
    let path = PathAndQuery::from_static("/pdpb.PD/Tso");
    let request = Request::new(ReceiverStream::new(receiver));
    let responses = client.streaming(request, path, ProstCodec::default()).await?.into_inner();
    Ok(Stream { leader, requests, responses })
}

/// The timestamp this long before another one.
pub(super) fn earlier(timestamp: Timestamp, by_ms: u64) -> Timestamp {
    Timestamp(timestamp.0.saturating_sub(by_ms << LOGICAL_BITS))
}

/// Milliseconds of a timestamp.
pub(super) fn milliseconds(timestamp: u64) -> u64 {
    timestamp >> LOGICAL_BITS
}
