//! The port of a standby. Values show whether a response comes from it or from its primary.

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::vfs::Faulty;
use decube_engine::{LogLocation, Options, Role, Storage};
use decube_etcd_api::wire::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RangeResponse,
    StatusRequest,
};
use decube_etcd_api::{FindPrimary, Primary};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http2 as client;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::served::{Served, check_rejected, owned, serve, serve_store};

/// A standby store on a separate disk.
fn standby_store() -> Options {
    let dir = PathBuf::from("/store");
    let vfs = Arc::new(Faulty::new(1));
    let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs };
    Options { role: Role::Standby, ..Options::new(Storage::Log(location)) }
}

/// A standby without data, with `primary` as its primary. All its clients share one worker and its
/// connection to the primary.
fn empty_standby(primary: &Arc<Mutex<Option<Primary>>>, role: Role) -> Served {
    // Only a test that starts without a primary waits for the timeout.
    let timeout_ms = if primary.lock().is_some() { 20_000 } else { 500 };
    let primary = Arc::clone(primary);
    serve_store(Options { role, ..standby_store() }, |options| {
        options.workers = NonZeroUsize::MIN;
        options.primary_timeout = Duration::from_millis(timeout_ms);
        options.primary = Some(FindPrimary::new(move || primary.lock().clone()));
    })
}

/// The same with one key, `own`, that the primary does not have.
async fn standby(primary: &Arc<Mutex<Option<Primary>>>) -> Served {
    let standby = empty_standby(primary, Role::Standalone);
    standby.put("own", "1").await;
    standby.engine.assign_role(Role::Standby).expect("a new role");
    standby
}

pub(crate) async fn pair() -> (Served, Served) {
    let primary = serve();
    let etcd_address = primary.server.local_address().to_string();
    let member_id = primary.engine.ids().member_id;
    let found = Arc::new(Mutex::new(Some(Primary { member_id, etcd_address })));
    (primary, standby(&found).await)
}

#[tokio::test]
async fn the_primary_serves_writes_and_linearizable_reads_of_a_standby() {
    let (primary, standby) = pair().await;
    let put = standby.put("a", "1").await;
    let header = put.header.expect("a header");
    assert_eq!(header.member_id, primary.engine.ids().member_id);
    assert_eq!(primary.get("a").await.kvs.len(), 1);
    assert_eq!(standby.get("a").await.kvs.len(), 1);
    let here = RangeRequest { key: owned("a"), serializable: true, ..RangeRequest::default() };
    let here = standby.kv().range(here).await.expect("a read").into_inner();
    assert!(here.kvs.is_empty(), "the standby itself does not have the key");
    assert_eq!(standby.delete("a").await, 1);
    let long = "x".repeat(1 << 20);
    standby.put("long", &long).await;
    assert_eq!(standby.get("long").await.kvs[0].value(), long.as_bytes());
}

#[tokio::test]
async fn the_primary_serves_range_streams_unless_they_are_serializable() {
    let (_primary, standby) = pair().await;
    for number in 0..25 {
        standby.put(&format!("{number:02}"), "1").await;
    }
    for (serializable, keys, chunks) in [(false, 25, 2), (true, 1, 1)] {
        let (key, range_end) = (owned("\0"), owned("\0"));
        let request = RangeRequest { key, range_end, serializable, ..RangeRequest::default() };
        let mut stream = standby.kv().range_stream(request).await.expect("a stream").into_inner();
        let mut read = Vec::new();
        while let Some(chunk) = stream.message().await.expect("a chunk") {
            read.push(chunk.range_response.expect("a range response").kvs.len());
        }
        assert_eq!((read.iter().sum::<usize>(), read.len()), (keys, chunks), "{serializable}");
    }
}

#[tokio::test]
async fn a_compressed_read_is_forwarded_uncompressed() {
    let (_primary, standby) = pair().await;
    standby.put("a", "1").await;
    let read = RangeRequest { key: owned("a"), ..RangeRequest::default() };
    let mut message = GzEncoder::new(Vec::new(), Compression::default());
    message.write_all(&read.encode_to_vec()).expect("memory takes it");
    let message = message.finish().expect("memory takes it");
    let length = u32::try_from(message.len()).expect("it is short").to_be_bytes();
    let body = [&[1][..], &length, &message].concat();
    let request = Request::post("http://decube/etcdserverpb.KV/Range")
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip")
        .header("content-length", body.len())
        .body(Full::new(Bytes::from(body)))
        .expect("a request");
    let socket = TcpStream::connect(standby.server.local_address()).await.expect("it listens");
    let (mut client, connection) =
        client::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.expect("HTTP/2");
    tokio::spawn(connection);
    let response = client.send_request(request).await.expect("an answer");
    let reply = response.into_body().collect().await.expect("a complete answer");
    let code = reply.trailers().and_then(|trailers| trailers.get("grpc-status"));
    assert_eq!(code.map(HeaderValue::as_bytes), Some(&b"0"[..]));
    let reply = RangeResponse::decode(reply.to_bytes().slice(5..)).expect("a message");
    assert_eq!(reply.kvs.len(), 1);
}

#[tokio::test]
async fn errors_of_the_primary_are_returned_unchanged() {
    let (_primary, standby) = pair().await;
    let rejected = standby.kv().put(PutRequest::default()).await;
    check_rejected(rejected, Code::InvalidArgument, "etcdserver: key is not provided");
}

#[tokio::test]
async fn leases_are_kept_alive_through_a_standby() {
    let (primary, standby) = pair().await;
    let grant = LeaseGrantRequest { id: 7, ttl: 60 };
    standby.lease().lease_grant(grant).await.expect("a lease");
    assert_eq!(primary.engine.leases().len(), 1);
    let renewals = tokio_stream::iter([LeaseKeepAliveRequest { id: 7 }]);
    let mut responses =
        standby.lease().lease_keep_alive(renewals).await.expect("a stream").into_inner();
    let reply = responses.message().await.expect("an answer").expect("an answer");
    assert_eq!((reply.id, reply.ttl), (7, 60));
    assert!(responses.message().await.expect("an end").is_none());
}

/// It responded like an empty store.
#[tokio::test]
async fn a_standby_without_data_forwards_serializable_reads() {
    let primary = serve();
    primary.put("a", "1").await;
    let found = Arc::new(Mutex::new(None));
    let standby = empty_standby(&found, Role::Standby);
    let read = RangeRequest { key: owned("a"), serializable: true, ..RangeRequest::default() };
    let rejected = standby.kv().range(read.clone()).await;
    check_rejected(rejected, Code::Unavailable, "etcdserver: no leader");
    let etcd_address = primary.server.local_address().to_string();
    *found.lock() = Some(Primary { member_id: 9, etcd_address });
    let reply = standby.kv().range(read).await.expect("a read").into_inner();
    assert_eq!(reply.kvs.len(), 1);
}

#[tokio::test]
async fn without_a_primary_only_serializable_reads_succeed() {
    let primary = Arc::new(Mutex::new(None));
    let standby = standby(&primary).await;
    let put = || PutRequest { key: owned("a"), ..PutRequest::default() };
    check_rejected(standby.kv().put(put()).await, Code::Unavailable, "etcdserver: no leader");
    let latest = RangeRequest { key: owned("a"), ..RangeRequest::default() };
    let rejected = standby.kv().range(latest.clone()).await;
    check_rejected(rejected, Code::Unavailable, "etcdserver: no leader");
    let here = RangeRequest { serializable: true, ..latest };
    standby.kv().range(here).await.expect("a serializable read");
    // First a closed port, then the standby itself: a forwarded call is not forwarded again.
    let own = standby.server.local_address().to_string();
    for etcd_address in ["127.0.0.1:1".to_owned(), own] {
        *primary.lock() = Some(Primary { member_id: 9, etcd_address });
        check_rejected(standby.kv().put(put()).await, Code::Unavailable, "etcdserver: no leader");
    }
    let status = standby.maintenance().status(StatusRequest::default()).await;
    assert_eq!(status.expect("a status").into_inner().leader, 9);
}

#[tokio::test]
async fn headers_of_calls_that_wait_for_a_primary_share_buffer_space() {
    let standby = serve_store(standby_store(), |options| {
        options.workers = NonZeroUsize::MIN;
        options.primary_timeout = Duration::from_millis(500);
        options.primary = Some(FindPrimary::new(|| None));
        options.receive_buffer_bytes_max = 64 << 10;
    });
    let codes = async || {
        let put = async || {
            let request = PutRequest { key: owned("a"), ..PutRequest::default() };
            let mut request = tonic::Request::new(request);
            let long = "x".repeat(40 << 10).parse().expect("a header value");
            request.metadata_mut().insert("large", long);
            standby.kv().put(request).await.expect_err("there is no primary").code()
        };
        let (first, second) = tokio::join!(put(), put());
        [first, second]
    };
    for _ in 0..2 {
        let codes = codes().await;
        assert!(codes.contains(&Code::ResourceExhausted), "{codes:?}");
        assert!(codes.contains(&Code::Unavailable), "{codes:?}");
    }
}

/// A primary that reads until it has received `key`, and then disconnects or stays silent.
async fn broken_primary(
    key: &'static str,
    disconnects: bool,
) -> (Served, tokio::task::JoinHandle<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let etcd_address = listener.local_addr().expect("its address").to_string();
    let serving = tokio::spawn(async move {
        let mut silent = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut received = Vec::new();
            while !received.windows(key.len()).any(|window| window == key.as_bytes()) {
                let count = stream.read_buf(&mut received).await.expect("data from the standby");
                assert!(count > 0, "the standby disconnected before it sent {key}");
            }
            silent.extend((!disconnects).then_some(stream));
        }
    });
    let found = Arc::new(Mutex::new(Some(Primary { member_id: 9, etcd_address })));
    (standby(&found).await, serving)
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome_is_not_reported_as_rejected() {
    for disconnects in [true, false] {
        let (standby, _serving) = broken_primary("the-key", disconnects).await;
        let put = PutRequest { key: owned("the-key"), ..PutRequest::default() };
        check_rejected(
            standby.kv().put(put).await,
            Code::Unavailable,
            "etcdserver: request timed out, possibly due to connection lost",
        );
    }
}

/// A primary whose responses have headers and these bytes, but no end.
async fn primary_with_incomplete_responses(bytes: &'static [u8], resets: bool) -> Served {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let etcd_address = listener.local_addr().expect("its address").to_string();
    let reply = move |_request: Request<Incoming>| async move {
        let frame = Ok(Frame::data(Bytes::from_static(bytes)));
        let reset = resets.then(|| Err(io::Error::other("the primary stops")));
        let body = StreamBody::new(tokio_stream::iter([frame].into_iter().chain(reset)));
        Response::builder().header("content-type", "application/grpc").body(body)
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let serving = http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service_fn(reply));
            tokio::spawn(serving);
        }
    });
    standby(&Arc::new(Mutex::new(Some(Primary { member_id: 9, etcd_address })))).await
}

#[tokio::test]
async fn an_incomplete_response_of_the_primary_ends_with_a_status() {
    for (bytes, resets) in [(b"" as &[u8], true), (b"\0\0\0\0\x09abc", true), (b"", false)] {
        let standby = primary_with_incomplete_responses(bytes, resets).await;
        let put = PutRequest { key: owned("a"), ..PutRequest::default() };
        check_rejected(
            standby.kv().put(put).await,
            Code::Unavailable,
            "etcdserver: request timed out, possibly due to connection lost",
        );
    }
}

#[tokio::test]
async fn a_promoted_standby_serves_calls_itself() {
    let (primary, standby) = pair().await;
    standby.put("a", "there").await;
    standby.engine.promote().expect("a promotion");
    standby.put("b", "here").await;
    assert!(primary.get("b").await.kvs.is_empty());
    assert!(standby.get("a").await.kvs.is_empty());
}

/// Promotes a standby without a primary while a call waits for one.
async fn promote_during<T>(call: impl AsyncFnOnce(&Served) -> T) -> (Served, T) {
    let (looked, mut looks) = tokio::sync::mpsc::unbounded_channel();
    let standby = serve_store(standby_store(), |options| {
        options.primary_timeout = Duration::from_secs(20);
        options.primary = Some(FindPrimary::new(move || {
            let _ = looked.send(());
            None
        }));
    });
    let promoting = async {
        looks.recv().await.expect("a call that waits");
        standby.engine.promote().expect("a promotion");
    };
    let (reply, ()) = tokio::join!(call(&standby), promoting);
    (standby, reply)
}

#[tokio::test]
async fn a_promoted_standby_executes_waiting_calls() {
    let (standby, put) = promote_during(async |standby| standby.put("a", "1").await).await;
    let own = standby.engine.ids().member_id;
    assert_eq!(put.header.expect("a header").member_id, own);
    assert_eq!(standby.get("a").await.kvs.len(), 1);
    let (_standby, read) = promote_during(async |standby| standby.get("a").await).await;
    assert!(read.kvs.is_empty());
    let renewing = async |standby: &Served| {
        let renewals = tokio_stream::iter([LeaseKeepAliveRequest { id: 7 }]);
        let responses = standby.lease().lease_keep_alive(renewals).await.expect("a stream");
        responses.into_inner().message().await.expect("an answer")
    };
    let (_standby, reply) = promote_during(renewing).await;
    assert_eq!(reply.map(|reply| (reply.id, reply.ttl)), Some((7, 0)), "there is no such lease");
}

/// Renewals went to the old primary until pings failed, and their leases expired on the new one.
#[tokio::test]
async fn a_failover_ends_the_streams_to_the_old_primary() {
    for is_promoted in [true, false] {
        let primary = serve();
        let etcd_address = primary.server.local_address().to_string();
        let found = Arc::new(Mutex::new(Some(Primary { member_id: 1, etcd_address })));
        let standby = standby(&found).await;
        let (renewals, requests) = tokio::sync::mpsc::channel(1);
        renewals.send(LeaseKeepAliveRequest { id: 7 }).await.expect("an open channel");
        let stream = standby.lease().lease_keep_alive(ReceiverStream::new(requests)).await;
        let mut responses = stream.expect("a stream").into_inner();
        responses.message().await.expect("a response");

        let successor = serve();
        if is_promoted {
            standby.engine.promote().expect("a promotion");
        } else {
            let etcd_address = successor.server.local_address().to_string();
            *found.lock() = Some(Primary { member_id: 2, etcd_address });
        }
        standby.put("a", "1").await;
        let end = tokio::time::timeout(Duration::from_secs(20), responses.message()).await;
        assert_eq!(end.expect("an end").expect_err("an error").code(), Code::Unavailable);
    }
}

/// Encodes a message with its prefix.
fn framed(message: &impl prost::Message) -> Bytes {
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).expect("it is short").to_be_bytes();
    Bytes::from([&[0][..], &length, &message].concat())
}

/// Sends a call with trailers, and returns its status.
async fn call_with_trailers(
    client: &mut client::SendRequest<UnsyncBoxBody<Bytes, Infallible>>,
    method: &str,
    headers: &HeaderMap,
    message: Bytes,
    trailers: Option<HeaderMap>,
) -> Option<HeaderValue> {
    let frames = [Some(Frame::data(message)), trailers.map(Frame::trailers)];
    let body = StreamBody::new(tokio_stream::iter(frames.into_iter().flatten().map(Ok)));
    let mut request = Request::post(format!("http://decube/etcdserverpb.{method}"))
        .header("content-type", "application/grpc")
        .body(body.boxed_unsync())
        .expect("a request");
    request.headers_mut().extend(headers.clone());
    let reply = client.send_request(request).await.expect("an answer");
    let status = reply.headers().get("grpc-status").cloned();
    let rest = reply.into_body().collect().await.expect("a complete answer");
    status.or_else(|| rest.trailers().and_then(|trailers| trailers.get("grpc-status").cloned()))
}

#[tokio::test]
async fn trailers_of_one_client_do_not_break_calls_of_others() {
    let (_primary, standby) = pair().await;
    let grant = LeaseGrantRequest { id: 7, ttl: 60 };
    standby.lease().lease_grant(grant).await.expect("a lease");
    let (renew, renewals) = tokio::sync::mpsc::channel(1);
    renew.send(LeaseKeepAliveRequest { id: 7 }).await.expect("a stream");
    let renewals = tokio_stream::wrappers::ReceiverStream::new(renewals);
    let mut responses =
        standby.lease().lease_keep_alive(renewals).await.expect("a stream").into_inner();
    responses.message().await.expect("an answer").expect("an answer");

    let socket = TcpStream::connect(standby.server.local_address()).await.expect("it listens");
    let (mut client, connection) =
        client::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.expect("HTTP/2");
    tokio::spawn(connection);
    // The first call adds the header to HPACK's table, so the second one sends it in a few bytes.
    let long = HeaderMap::from_iter([(
        HeaderName::from_static("a"),
        HeaderValue::try_from("x".repeat(1_000)).expect("a header value"),
    )]);
    let status = framed(&StatusRequest::default());
    call_with_trailers(&mut client, "Maintenance/Status", &long, status, None).await;
    let put = framed(&PutRequest { key: owned("a"), ..PutRequest::default() });
    let code = call_with_trailers(&mut client, "KV/Put", &HeaderMap::new(), put, Some(long)).await;
    renew.send(LeaseKeepAliveRequest { id: 7 }).await.expect("the stream is open");
    responses.message().await.expect("an answer").expect("an answer");
    assert_eq!(code.as_ref().map(HeaderValue::as_bytes), Some(&b"0"[..]));
}
