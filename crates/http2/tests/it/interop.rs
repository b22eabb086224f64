//! Random requests of h2's client come back unchanged, and random bytes cause no panic.

use std::sync::Arc;

use bytes::Bytes;
use decube_http2::{Limits, Server};
use h2::client::{Builder, SendRequest};
use http::{HeaderMap, HeaderName, Request};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tokio::io::{AsyncWriteExt, copy, sink, split};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::{PREFACE, SETTINGS, block, frame};
use crate::served::{Served, TIMEOUT, limits};

#[derive(Clone, Debug)]
struct Call {
    headers: Vec<(String, String)>,
    chunk_sizes: Vec<usize>,
}

fn call() -> impl Strategy<Value = Call> {
    let name = prop_oneof!["x-[ab]", "x-[a-z]{1,20}", "accept|cookie|set-cookie"];
    let long = (0..50_000_usize).prop_map(|length| "~".repeat(length));
    let value = prop_oneof![8 => "[ab]?", 8 => "[!-~]{0,300}", 1 => long];
    (vec((name, value), 0..12), vec(prop_oneof![0..20_usize, 0..70_000_usize], 0..4))
        .prop_map(|(headers, chunk_sizes)| Call { headers, chunk_sizes })
}

/// A deadlock fails at once, because the time is paused.
fn run(test: impl Future<Output = ()>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async { timeout(10 * TIMEOUT, test).await.unwrap() });
}

async fn check_echo(client: SendRequest<Bytes>, call: Call) {
    let mut request = Request::post("http://server/echo?a=b").body(()).unwrap();
    for (name, value) in call.headers {
        request.headers_mut().append(HeaderName::try_from(name).unwrap(), value.parse().unwrap());
    }
    let mut headers: HeaderMap = request.headers().clone();
    headers.insert("host", "server".parse().unwrap());
    let (response, mut upload) =
        client.ready().await.unwrap().send_request(request, false).unwrap();
    let mut sent = Vec::new();
    for size in call.chunk_sizes {
        let chunk: Bytes = (0..251).cycle().skip(sent.len() % 251).take(size).collect();
        sent.extend_from_slice(&chunk);
        upload.send_data(chunk, false).unwrap();
    }
    upload.send_data(Bytes::new(), true).unwrap();
    let (head, mut body) = response.await.unwrap().into_parts();
    assert_eq!(head.headers, headers);
    let mut received = Vec::new();
    while let Some(chunk) = body.data().await.map(Result::unwrap) {
        body.flow_control().release_capacity(chunk.len()).unwrap();
        received.extend(chunk);
    }
    assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    assert_eq!(body.trailers().await.unwrap().unwrap()["target"], "/echo?a=b");
}

/// Mostly valid frames of a few streams.
fn any_frame() -> impl Strategy<Value = Vec<u8>> {
    let payload = prop_oneof![
        prop::sample::select(vec!["/echo", "/held", "/flood", "/early"]).prop_map(block),
        (0..100_000_u32).prop_map(|number| number.to_be_bytes().to_vec()),
        vec(any::<u8>(), 0..20),
    ];
    let flags = prop_oneof![Just(4_u8), Just(5), any::<u8>()];
    (prop::sample::select(vec![0, 0, 1, 1, 1, 3, 4, 6, 8, 8, 9]), flags, 0..3_u32, payload)
        .prop_map(|(kind, flags, nth, payload)| frame(kind, flags, 2 * nth + 1, &payload))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn concurrent_requests_are_echoed_whatever_the_windows_and_buffers(
        calls in vec(call(), 1..12),
        socket_bytes in prop_oneof![50..200_usize, 200..200_000_usize],
        window_bytes in prop_oneof![100..2_000_u32, 2_000..1_000_000_u32],
        table_bytes in prop_oneof![Just(0), 0..5_000_u32],
    ) {
        run(async {
            let limits = Limits { streams_max: 100, header_bytes_max: 1 << 20, ..limits() };
            let (served, socket) = Served::start(Arc::new(Server::new(limits)), socket_bytes);
            let (client, connection) = Builder::new()
                .initial_window_size(window_bytes)
                .header_table_size(table_bytes)
                .max_header_list_size(1 << 20)
                .handshake(socket)
                .await
                .unwrap();
            tokio::spawn(connection);
            let checks = calls.into_iter().map(|call| check_echo(client.clone(), call));
            checks.collect::<JoinSet<_>>().join_all().await;
            assert_eq!(served.responders(), 0);
        });
    }

    #[test]
    fn any_frames_end_with_the_connection(connections in vec(vec(any_frame(), 0..8), 20)) {
        run(async {
            for frames in connections {
                let (served, socket) = Served::start(Arc::new(Server::new(limits())), 7);
                let (mut reader, mut writer) = split(socket);
                let bytes = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frames.concat()].concat();
                tokio::spawn(async move { writer.write_all(&bytes).await.and(writer.shutdown().await) });
                copy(&mut reader, &mut sink()).await.unwrap();
                assert_eq!(served.responders(), 0);
                served.task.await.expect("no panic").ok();
            }
        });
    }
}
