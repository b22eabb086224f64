//! A client that pings too often is disconnected, as by etcd's gRPC library.

use std::io::{Read, Write};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, Reason, SendStream};
use http::Request;
use tokio::task::JoinHandle;

use crate::served::{Served, serve, serve_with, within};

/// A connection whose pings the test controls.
struct RawConnection {
    calls: SendRequest<Bytes>,
    pings: PingPong,
    served: JoinHandle<Result<(), h2::Error>>,
}

impl RawConnection {
    async fn open(served: &Served) -> Self {
        let address = served.server.local_address();
        let stream = tokio::net::TcpStream::connect(address).await.expect("a connection");
        let (calls, mut connection) =
            h2::client::handshake(stream).await.expect("an HTTP/2 connection");
        let pings = connection.ping_pong().expect("the first call");
        Self { calls, pings, served: tokio::spawn(connection) }
    }

    /// False: the connection has ended.
    async fn ping(&mut self) -> bool {
        within("an answer to a ping", self.pings.ping(Ping::opaque())).await.is_ok()
    }

    fn call(&mut self, path: &str, ends: bool) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post(format!("http://test{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let request = request.body(()).expect("a request");
        self.calls.send_request(request, ends).expect("a call")
    }

    /// A call that stays open.
    fn renew_leases(&mut self) -> (ResponseFuture, SendStream<Bytes>) {
        self.call("/etcdserverpb.Lease/LeaseKeepAlive", false)
    }

    async fn check_disconnected(mut self) {
        assert!(!self.ping().await, "too many pings");
        let ended = within("the end", self.served).await.expect("no panic");
        let error = ended.expect_err("an error");
        assert!(error.is_go_away() && error.is_remote(), "{error:?}");
        assert_eq!(error.reason(), Some(Reason::ENHANCE_YOUR_CALM));
        assert!(format!("{error:?}").contains("too_many_pings"), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frequent_pings_without_calls_disconnect_only_this_client() {
    let served = serve();
    served.put("k", "1").await;
    let mut client = RawConnection::open(&served).await;
    for _ in 0..3 {
        assert!(client.ping().await, "the first and two strikes");
    }
    client.check_disconnected().await;
    assert_eq!(served.get("k").await.count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn frequent_pings_during_a_call_disconnect_the_client() {
    let served = serve();
    let mut client = RawConnection::open(&served).await;
    let (response, _open) = client.renew_leases();
    within("headers", response).await.expect("the call is taken");
    for _ in 0..3 {
        assert!(client.ping().await, "one after the headers, and two strikes");
    }
    client.check_disconnected().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pings_at_the_minimum_interval_are_allowed_during_a_call() {
    let served = serve_with(|options| options.client_ping_interval_min = Duration::ZERO);
    let mut client = RawConnection::open(&served).await;
    let (response, mut open) = client.renew_leases();
    let response = within("headers", response).await.expect("the call is taken");
    for _ in 0..20 {
        assert!(client.ping().await, "allowed while the call is open");
    }
    open.send_data(Bytes::new(), true).expect("the end of the call");
    let mut body = response.into_body();
    assert!(body.data().await.is_none(), "there was no request");
    within("trailers", body.trailers()).await.expect("trailers");
    for _ in 0..3 {
        assert!(client.ping().await, "one after the end of the call, and two strikes");
    }
    client.check_disconnected().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ping_after_each_response_is_allowed() {
    let served = serve();
    let mut client = RawConnection::open(&served).await;
    for _ in 0..20 {
        assert!(client.ping().await, "a measurement");
        let (response, _) = client.call("/no.Service/Method", true);
        within("an answer", response).await.expect("headers");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_many_pings_at_once_receives_the_reason() {
    let served = serve();
    let mut stream =
        std::net::TcpStream::connect(served.server.local_address()).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    let greeting: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let ping = b"\0\0\x08\x06\0\0\0\0\0abcdefgh";
    stream.write_all(&[greeting, &ping.repeat(20_000)].concat()).expect("data is sent");
    stream.shutdown(std::net::Shutdown::Write).expect("half closed");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("a connection without reset");
    let reason = b"\0\0\x16\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0btoo_many_pings";
    assert!(response.ends_with(reason), "{response:x?}");
}
