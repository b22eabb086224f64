//! Limits on what a client can make the server hold.

use decube_etcd_api::wire::etcdserverpb::kv_client::KvClient;
use std::io::{Error, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use decube_etcd_api::wire::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use decube_etcd_api::{EtcdServer, ServeError, ServeOptions};
use tonic::Code;

use crate::served::{check_rejected, connect, owned, serve, serve_with, within};

fn put_of(value_bytes: usize) -> PutRequest {
    PutRequest { key: owned("k"), value: vec![b'v'; value_bytes].into(), ..Default::default() }
}

#[tokio::test]
async fn a_slightly_too_large_request_gets_etcds_error_and_a_huge_one_grpcs() {
    let served = serve();
    let mut kv = served.kv();
    kv.put(put_of(1536 * 1024 - 64)).await.expect("just below the limit");
    let text = "etcdserver: request is too large";
    check_rejected(kv.put(put_of(1536 * 1024)).await, Code::InvalidArgument, text);
    let response = kv.put(put_of(2 << 20)).await;
    let text = "grpc: received message larger than max (2097160 vs. 2097152)";
    check_rejected(response, Code::ResourceExhausted, text);
}

#[tokio::test]
async fn the_request_limit_can_be_set() {
    let served = serve_with(|options| options.request_bytes_max = 1000);
    let mut kv = served.kv();
    kv.put(put_of(900)).await.expect("below the limit");
    let text = "etcdserver: request is too large";
    check_rejected(kv.put(put_of(1000)).await, Code::InvalidArgument, text);
}

#[tokio::test]
async fn a_port_in_use_is_a_separate_error() {
    let served = serve();
    let address = served.server.local_address();
    match EtcdServer::start(&served.engine, ServeOptions::new(address)) {
        Err(ServeError::AddressInUse { address: taken }) => assert_eq!(taken, address),
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("two servers on one port"),
    }
}

#[tokio::test]
async fn connections_above_the_limit_are_closed_until_another_one_ends() {
    let served = serve_with(|options| options.connections_max = 1);
    served.get("k").await;
    let rejected = connect(served.server.local_address());
    let request = RangeRequest { key: owned("k"), ..Default::default() };
    let response = within("a refusal", KvClient::new(rejected).range(request.clone())).await;
    response.expect_err("the limit is reached");
    let address = served.server.local_address();
    drop(served.channel);
    let admitted = async {
        loop {
            let channel = connect(address);
            if KvClient::new(channel).range(request.clone()).await.is_ok() {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    within("another connection", admitted).await;
}

#[tokio::test]
async fn headers_above_the_limit_fail_the_call_and_not_the_connection() {
    let served = serve();
    let request_with = |bytes: usize| {
        let request = RangeRequest { key: owned("k"), ..Default::default() };
        let mut request = tonic::Request::new(request);
        let long = "x".repeat(bytes).parse().expect("a header value");
        request.metadata_mut().insert("large", long);
        request
    };
    for bytes in [20 << 10, 250 << 10] {
        within("an answer", served.kv().range(request_with(bytes))).await.expect("below the limit");
    }
    let response = within("a refusal", served.kv().range(request_with(270 << 10))).await;
    let rejection = response.expect_err("headers are too large");
    assert!(rejection.message().contains("431"), "{rejection}");
    served.get("k").await;
}

#[tokio::test]
async fn a_transaction_that_is_nested_too_deeply_is_rejected() {
    let served = serve();
    let mut txn = TxnRequest::default();
    for _ in 0..2_000 {
        let request = Some(request_op::Request::RequestTxn(txn));
        txn = TxnRequest { success: vec![RequestOp { request }], ..Default::default() };
    }
    let response = within("a refusal", served.kv().txn(txn)).await;
    assert_eq!(response.expect_err("too deep").code(), Code::Internal);
    served.get("k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_known_protocol_is_disconnected() {
    let served = serve_with(|options| options.first_byte_timeout = Duration::from_millis(100));
    // On a busy machine this client may be too slow as well.
    within("a connection", async { while served.kv().put(put_of(1)).await.is_err() {} }).await;
    for start in ["", "P", "PRI * HTTP/2.0\r\n\r\n", "GET / HTTP/1.1\r\n"] {
        let mut stream = TcpStream::connect(served.server.local_address()).expect("a connection");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
        stream.write_all(start.as_bytes()).expect("data is sent");
        let closed = stream.read_to_end(&mut Vec::new());
        let timed_out = |error: &Error| error.kind() == ErrorKind::WouldBlock;
        assert!(!closed.as_ref().is_err_and(timed_out), "left open after {start:?}");
    }
    served.get("k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_only_ends_its_own_connection() {
    let served = serve();
    let address = served.server.local_address();
    let preface: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let frame_too_large: &[u8] = &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1];
    let garbage =
        [&[0xff; 512][..], b"GET / HTTP/9.9\r\n\r\n", &[preface, frame_too_large].concat()];
    for bytes in garbage {
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
        stream.write_all(bytes).expect("data is sent");
        // The server closes the connection, with or without a response, or resets it.
        let closed = stream.read_to_end(&mut Vec::new());
        let timed_out = |error: &Error| error.kind() == ErrorKind::WouldBlock;
        assert!(!closed.as_ref().is_err_and(timed_out), "left open after {bytes:x?}");
        served.get("k").await;
    }
}
