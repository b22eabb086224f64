//! Windows and buffers limit what each side holds, and no stream blocks the others.

use std::sync::Arc;
use std::time::Duration;

use decube_http2::{Limits, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::client::Received::{Data, Headers, Reset, SettingsAck, WindowUpdate};
use crate::client::*;
use crate::served::{Served, TIMEOUT, WINDOW_BYTES, limits};

#[tokio::test(start_paused = true)]
async fn a_response_follows_the_window_of_its_stream() {
    let mut client = Client::new(limits()).await;
    let received = client.exchange(&[initial_window(2), get(1, "/short")]).await;
    assert_eq!(received, [SettingsAck, Headers(1, false), Data(1, 2, false)]);
    assert_eq!(client.exchange(&[initial_window(3)]).await, [SettingsAck, Data(1, 1, false)]);
    let still_closed = [initial_window(1), window_update(1, 2)];
    assert_eq!(client.exchange(&still_closed).await, [SettingsAck]);
    assert_eq!(client.exchange(&[window_update(1, 9)]).await, [Data(1, 2, true)]);
}

#[tokio::test(start_paused = true)]
async fn streams_take_turns_at_the_window_of_the_connection() {
    let mut client = Client::new(limits()).await;
    let floods = [initial_window(1 << 30), get(1, "/flood"), get(3, "/flood"), get(5, "/flood")];
    assert_eq!(data_bytes(&client.exchange(&floods).await, 1), WINDOW_BYTES);
    assert_eq!(client.exchange(&[cancel(3)]).await, []);
    let mut received = Vec::new();
    for _ in 0..4 {
        received.extend(client.exchange(&[window_update(0, 100)]).await);
    }
    assert_eq!([1, 3, 5].map(|stream| data_bytes(&received, stream)), [200, 0, 200]);
    let trailers_need_no_window = client.exchange(&[get(7, "/echo")]).await;
    assert_eq!(trailers_need_no_window, [Headers(7, false), Headers(7, true)]);
}

#[tokio::test(start_paused = true)]
async fn a_flood_does_not_starve_other_responses() {
    let mut client = Client::new(limits()).await;
    let flood = [initial_window(1 << 30), window_update(0, 1 << 30), get(1, "/flood")];
    client.socket.write_all(&[flood.concat(), get(3, "/short")].concat()).await.unwrap();
    let mut earlier = Vec::new();
    while earlier.last() != Some(&Data(3, 5, true)) {
        earlier.push(client.receive().await);
        assert!(data_bytes(&earlier, 1) < 200_000);
    }
}

/// All of them ran before the first response was sent, and before any other connection.
#[tokio::test]
async fn slow_responders_do_not_hold_up_the_thread() {
    let (served, socket) = Served::start(Arc::new(Server::new(limits())), SOCKET_BYTES);
    let mut client = Client::without_preface(served, socket);
    let requests = (0..8).flat_map(|nth| get(2 * nth + 1, "/slow")).collect();
    let frames = [PREFACE.to_vec(), frame(SETTINGS, 0, 0, &[]), requests];
    client.socket.write_all(&frames.concat()).await.unwrap();
    assert_eq!(client.skip_to_headers().await, 1);
    assert!(client.served.responders() > 0);
    while client.skip_to_headers().await < 15 {}
}

#[tokio::test(start_paused = true)]
async fn windows_open_as_requests_are_read() {
    let mut client = Client::new(limits()).await;
    assert_eq!(client.exchange(&[post(1, "/held"), data(1, WINDOW_BYTES)]).await, []);
    // The unread stream keeps half of the connection's window.
    assert_eq!(client.exchange(&[post(3, "/drain"), data(3, 30_000)]).await, []);
    let received = client.exchange(&[data(3, 10_000)]).await;
    assert_eq!(received, [WindowUpdate(3, 40_000), WindowUpdate(0, 40_000)]);
    let received = client.exchange(&[data(1, 1)]).await;
    assert_eq!(received, [Reset(1, FLOW_CONTROL_ERROR), WindowUpdate(0, WINDOW_BYTES + 1)]);
}

#[tokio::test(start_paused = true)]
async fn padding_and_data_of_closed_streams_are_returned_to_the_windows() {
    let mut client = Client::new(limits()).await;
    let padding = frame(DATA, PADDED, 1, &[255; 256]).repeat(200);
    assert_eq!(client.exchange(&[post(1, "/held"), padding]).await, [WindowUpdate(1, 51_200)]);
    let received = client.exchange(&[cancel(1), data(1, 16_000)]).await;
    assert_eq!(received, [Reset(1, STREAM_CLOSED), WindowUpdate(0, 67_200)]);
}

#[tokio::test(start_paused = true)]
async fn only_a_stream_without_progress_times_out() {
    let mut client = Client::new(Limits { stall_timeout: Some(TIMEOUT), ..limits() }).await;
    let begun = Instant::now();
    client.exchange(&[initial_window(1), get(1, "/flood"), get(3, "/flood")]).await;
    timeout(TIMEOUT / 2, client.receive()).await.expect_err("too early");
    assert_eq!(client.exchange(&[window_update(1, 1)]).await, [Data(1, 1, false)]);
    for (stream, seconds) in [(3, 60), (1, 90)] {
        assert_eq!(client.receive().await, Reset(stream, INTERNAL_ERROR));
        assert_eq!(begun.elapsed().as_secs(), seconds);
    }
    client.check_is_served(5).await;
}

#[tokio::test(start_paused = true)]
async fn the_server_stops_reading_from_a_client_that_does_not_read() {
    let mut client = Client::new(limits()).await;
    let pings = frame(PING, 0, 0, b"12345678").repeat(3 * SOCKET_BYTES / 17);
    let mut unsent = &pings[..];
    let sending = timeout(Duration::from_secs(1), client.socket.write_all_buf(&mut unsent));
    sending.await.expect_err("both directions are full");
    let mut acks = vec![0; (pings.len() - unsent.len()) / 17 * 17];
    timeout(TIMEOUT, client.socket.read_exact(&mut acks)).await.expect("reading resumes").unwrap();
}
