//! A violation of the protocol ends its stream or its connection, with the code of RFC 9113.

use std::sync::Arc;

use decube_http2::Server;

use crate::client::Received::{Closed, GoAway, Headers, Reset};
use crate::client::*;
use crate::served::{Served, WINDOW_BYTES, limits};

fn with_fields(fields: &[Vec<u8>]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, 1, &[block("/held"), fields.concat()].concat())
}

#[tokio::test(start_paused = true)]
async fn a_connection_error_is_announced() {
    let unfinished = frame(HEADERS, 0, 1, &block("/"));
    let full_windows = [1, 3].map(|id| [post(id, "/held"), data(id, WINDOW_BYTES)].concat());
    for (code, frames) in [
        (FRAME_SIZE_ERROR, vec![frame(DATA, 0, 1, &vec![0; (16 << 10) + 1])]),
        (FRAME_SIZE_ERROR, vec![frame(PING, 0, 0, b"short")]),
        (FRAME_SIZE_ERROR, vec![frame(SETTINGS, ACK, 0, &[0; 6])]),
        (PROTOCOL_ERROR, vec![frame(PING, 0, 1, b"12345678")]),
        (PROTOCOL_ERROR, vec![frame(SETTINGS, 0, 0, &[0, 5, 0, 0, 0, 1])]),
        (PROTOCOL_ERROR, vec![data(1, 1)]),
        (PROTOCOL_ERROR, vec![cancel(1)]),
        (PROTOCOL_ERROR, vec![window_update(1, 1)]),
        (PROTOCOL_ERROR, vec![window_update(0, 0)]),
        (PROTOCOL_ERROR, vec![post(2, "/")]),
        (PROTOCOL_ERROR, vec![post(3, "/held"), get(1, "/held")]),
        (PROTOCOL_ERROR, vec![post(1, "/held"), frame(DATA, PADDED, 1, b"\x02x")]),
        (PROTOCOL_ERROR, vec![frame(CONTINUATION, END_HEADERS, 1, &block("/"))]),
        (PROTOCOL_ERROR, vec![unfinished.clone(), frame(CONTINUATION, END_HEADERS, 3, &[])]),
        (PROTOCOL_ERROR, vec![unfinished.clone(), frame(0xee, 0, 1, &[])]),
        (ENHANCE_YOUR_CALM, vec![unfinished, frame(CONTINUATION, 0, 1, &[]).repeat(20_000)]),
        (COMPRESSION_ERROR, vec![frame(HEADERS, END_HEADERS, 1, b"\xbe")]),
        (FLOW_CONTROL_ERROR, vec![window_update(0, (1 << 31) - 1)]),
        (FLOW_CONTROL_ERROR, vec![initial_window(1 << 31)]),
        (FLOW_CONTROL_ERROR, vec![full_windows.concat(), post(5, "/held"), data(5, 1)]),
    ] {
        let mut client = Client::new(limits()).await;
        let received = client.exchange(&frames).await;
        assert!(matches!(received[..], [GoAway(_, c), Closed] if c == code), "{received:?}");
        client.served.task.await.unwrap().expect_err("the reason");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_error_leaves_the_connection_usable() {
    let length = |value| field("content-length", value);
    let only = |fields: &[Vec<u8>]| frame(HEADERS, END_HEADERS, 1, &fields.concat());
    let (method, scheme) = (field(":method", "GET"), field(":scheme", "http"));
    for (code, frames) in [
        (PROTOCOL_ERROR, vec![with_fields(&[field("Capital", "a")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[field("a", "b\r\nc: d")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[field("transfer-encoding", "chunked")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[field("te", "gzip")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[field(":status", "200")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[field(":path", "/again")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[field("a", "b"), field(":authority", "late")])]),
        (PROTOCOL_ERROR, vec![only(&[method.clone(), scheme.clone()])]),
        (PROTOCOL_ERROR, vec![only(&[method.clone(), field(":path", "/")])]),
        (PROTOCOL_ERROR, vec![only(&[scheme.clone(), field(":path", "/")])]),
        (PROTOCOL_ERROR, vec![only(&[method, scheme, field(":path", "")])]),
        (PROTOCOL_ERROR, vec![post(1, "/a b")]),
        (PROTOCOL_ERROR, vec![with_fields(&[length("+1")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[length("1"), length("2")])]),
        (PROTOCOL_ERROR, vec![with_fields(&[length("1")]), data(1, 2)]),
        (PROTOCOL_ERROR, vec![with_fields(&[length("2")]), frame(DATA, END_STREAM, 1, b"x")]),
        (PROTOCOL_ERROR, vec![post(1, "/held"), get(1, "/as-trailers")]),
        (PROTOCOL_ERROR, vec![post(1, "/held"), window_update(1, 0)]),
        (STREAM_CLOSED, vec![get(1, "/held"), data(1, 1)]),
        (STREAM_CLOSED, vec![post(1, "/held"), cancel(1), data(1, 1)]),
        (FLOW_CONTROL_ERROR, vec![post(1, "/held"), window_update(1, (1 << 31) - 1)]),
        (REFUSED_STREAM, vec![get(1, "/refused")]),
    ] {
        let mut client = Client::new(limits()).await;
        assert_eq!(client.exchange(&frames).await, [Reset(1, code)], "{frames:x?}");
        assert_eq!(client.served.responders(), 0);
        client.check_is_served(3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_preface_must_be_exact_and_end_with_settings() {
    for start in [b"PRI * HTTP/1.1\r\n".to_vec(), [PREFACE, &get(1, "/")].concat()] {
        let (served, socket) = Served::start(Arc::new(Server::new(limits())), SOCKET_BYTES);
        let received = Client::without_preface(served, socket).exchange(&[start]).await;
        assert!(received.ends_with(&[GoAway(0, PROTOCOL_ERROR), Closed]), "{received:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_request_still_changes_the_table_of_headers() {
    let mut client = Client::new(limits()).await;
    let malformed = [b"\x44\x06/early".to_vec(), field("Capital", "a")].concat();
    let received = client.exchange(&[frame(HEADERS, END_HEADERS, 1, &malformed)]).await;
    assert_eq!(received, [Reset(1, PROTOCOL_ERROR)]);
    let with_that_path = frame(HEADERS, END_HEADERS | END_STREAM, 3, b"\x82\x86\xbe");
    assert_eq!(client.exchange(&[with_that_path]).await, [Headers(3, true)]);
}

#[tokio::test(start_paused = true)]
async fn references_to_the_table_count_with_their_full_size() {
    let mut client = Client::new(limits()).await;
    let received =
        client.exchange(&[with_fields(&[b"\x40\x01a\x01b".to_vec(), vec![0xbe; 2_000]])]).await;
    assert_eq!(received, [Headers(1, true), Reset(1, NO_ERROR)]);
    assert!(client.last_block.ends_with(b"431"));
    assert_eq!(client.served.responders(), 0);
    client.check_is_served(3).await;
}

#[tokio::test(start_paused = true)]
async fn streams_above_the_limit_are_refused_until_another_ends() {
    let mut client = Client::new(limits()).await;
    let requests: Vec<_> = (0..9).map(|nth| get(2 * nth + 1, "/held")).collect();
    assert_eq!(client.exchange(&requests).await, [Reset(17, REFUSED_STREAM)]);
    assert_eq!(client.exchange(&[cancel(1)]).await, []);
    assert_eq!(client.served.responders(), 7);
    client.check_is_served(19).await;
}
