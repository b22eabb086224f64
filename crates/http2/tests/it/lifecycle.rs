//! The ends of streams and connections: resets, pings, timeouts and shutdown.

use std::sync::Arc;
use std::time::Duration;

use decube_http2::{KeepAlive, Limits, Server};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

use crate::client::Received::{Closed, Data, GoAway, Headers, Ping, PingAck, Reset};
use crate::client::*;
use crate::served::{Served, TIMEOUT, limits};

const ANY_STREAM: u32 = (1 << 31) - 1;
const BDP_PING: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];

fn ping() -> Vec<u8> {
    frame(PING, 0, 0, b"12345678")
}

/// Waits for the next frame, and returns it with the seconds that this took.
async fn timed(client: &mut Client) -> (Received, u64) {
    let begun = Instant::now();
    (client.receive().await, (begun.elapsed() + Duration::from_millis(100)).as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_response_before_the_end_of_its_request_stops_the_upload() {
    let mut client = Client::new(limits()).await;
    assert_eq!(client.exchange(&[post(1, "/early")]).await, [Headers(1, true), Reset(1, NO_ERROR)]);
    let late_trailers = frame(HEADERS, END_HEADERS | END_STREAM, 1, &field("a", "b"));
    let late_frames = [data(1, 1), late_trailers, window_update(1, 1), cancel(1)];
    assert_eq!(client.exchange(&late_frames).await, []);
    client.check_is_served(3).await;
}

#[tokio::test(start_paused = true)]
async fn trailers_end_a_request_and_an_abort_resets_it() {
    let mut client = Client::new(limits()).await;
    let trailers = frame(HEADERS, END_HEADERS | END_STREAM, 1, &field("a", "b"));
    assert_eq!(client.exchange(&[post(1, "/drain"), trailers]).await, [Headers(1, true)]);
    let received = client.exchange(&[get(3, "/abort")]).await;
    assert_eq!(received, [Headers(3, false), Reset(3, INTERNAL_ERROR)]);
}

#[tokio::test(start_paused = true)]
async fn continue_is_sent_when_the_body_is_read() {
    let mut client = Client::new(limits()).await;
    let expecting = |stream, path| {
        frame(
            HEADERS,
            END_HEADERS,
            stream,
            &[block(path), field("expect", "100-Continue")].concat(),
        )
    };
    let received = client.exchange(&[expecting(1, "/held"), expecting(3, "/drain")]).await;
    assert_eq!(received, [Headers(3, false)]);
    assert!(client.last_block.ends_with(b"100"));
    assert_eq!(client.exchange(&[frame(DATA, END_STREAM, 3, b"x")]).await, [Headers(3, true)]);
}

#[tokio::test(start_paused = true)]
async fn open_streams_do_not_keep_a_closed_connection() {
    let mut client = Client::new(limits()).await;
    client.exchange(&[get(1, "/held"), post(3, "/echo")]).await;
    assert_eq!(client.served.responders(), 2);
    client.socket.shutdown().await.unwrap();
    assert_eq!(timed(&mut client).await, (Closed, 0));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_serves_the_requests_that_were_on_their_way() {
    let mut client = Client::new(limits()).await;
    client.served.shutdown.take();
    let [GoAway(ANY_STREAM, NO_ERROR), Ping(payload)] = client.exchange(&[]).await[..] else {
        panic!("no announcement");
    };
    let crossing = [post(1, "/drain"), frame(PING, ACK, 0, &payload), get(3, "/early")];
    assert_eq!(client.exchange(&crossing).await, [GoAway(1, NO_ERROR), Reset(3, REFUSED_STREAM)]);
    sleep(TIMEOUT).await;
    let received = client.exchange(&[frame(DATA, END_STREAM, 1, &[])]).await;
    assert_eq!(received, [Headers(1, true), Closed]);
    client.served.task.await.unwrap().unwrap();
}

/// The socket was closed while the kernel still held the end of a response, which the client lost.
#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_until_the_client_has_read_a_large_response() {
    for (acknowledges, seconds) in [(true, 0), (false, 14)] {
        let mut client = Client::new(limits()).await;
        client
            .exchange(&[post(1, "/echo"), data(1, 20_000), frame(DATA, END_STREAM, 1, &[])])
            .await;
        client.served.shutdown.take();
        sleep(Duration::from_secs(6)).await;
        let [GoAway(..), Ping(_), GoAway(1, _), Ping(payload)] = client.exchange(&[]).await[..]
        else {
            panic!("no ping after the last response");
        };
        if acknowledges {
            client.socket.write_all(&frame(PING, ACK, 0, &payload)).await.unwrap();
        }
        assert_eq!(timed(&mut client).await, (Closed, seconds));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_even_if_it_ignores_the_goaway() {
    let (first_request_timeout, idle_timeout) = (Some(TIMEOUT), Some(2 * TIMEOUT));
    let limits = Limits { first_request_timeout, idle_timeout, ..limits() };
    for (last_stream, seconds) in [(0, 60), (1, 120)] {
        let mut client = Client::new(limits.clone()).await;
        if last_stream == 1 {
            client.exchange(&[get(1, "/held")]).await;
            sleep(10 * TIMEOUT).await;
            client.exchange(&[cancel(1)]).await;
        }
        assert_eq!(timed(&mut client).await, (GoAway(ANY_STREAM, NO_ERROR), seconds));
        assert!(matches!(client.receive().await, Ping(_)));
        assert_eq!(timed(&mut client).await, (GoAway(last_stream, NO_ERROR), 0));
        assert_eq!(client.receive().await, Closed);
    }
}

#[tokio::test(start_paused = true)]
async fn the_preface_and_the_rest_of_headers_have_a_deadline() {
    let (served, socket) = Served::start(Arc::new(Server::new(limits())), SOCKET_BYTES);
    let (mut silent, mut slow) =
        (Client::without_preface(served, socket), Client::new(limits()).await);
    silent.exchange(&[b"PRI".to_vec()]).await;
    assert_eq!(timed(&mut silent).await, (Closed, 60));
    slow.exchange(&[frame(HEADERS, 0, 1, &block("/"))]).await;
    sleep(TIMEOUT / 2).await;
    slow.exchange(&[frame(CONTINUATION, 0, 1, &[])]).await;
    assert_eq!(timed(&mut slow).await, (Closed, 30));
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_must_acknowledge_a_ping() {
    let keep_alive = Some(KeepAlive { interval: TIMEOUT, timeout: TIMEOUT / 3 });
    let mut client = Client::new(Limits { keep_alive, ..limits() }).await;
    let (Ping(payload), 60) = timed(&mut client).await else { panic!("no ping") };
    client.exchange(&[frame(PING, ACK, 0, &payload)]).await;
    assert_eq!(timed(&mut client).await, (Ping(payload), 60));
    assert_eq!(timed(&mut client).await, (Closed, 20));
}

#[tokio::test(start_paused = true)]
async fn pings_are_limited_as_in_grpc() {
    let limits = Limits { client_ping_interval_min: Some(TIMEOUT), ..limits() };
    let mut client = Client::new(limits).await;
    let ack = PingAck(*b"12345678");
    for stream in [1, 3] {
        client.check_is_served(stream).await;
        assert_eq!(client.exchange(&[ping().repeat(3)]).await, vec![ack.clone(); 3], "two strikes");
    }
    client.exchange(&[get(5, "/held")]).await;
    for _ in 0..5 {
        sleep(TIMEOUT).await;
        assert_eq!(client.exchange(&[ping()]).await, std::slice::from_ref(&ack), "during a call");
    }
    sleep(TIMEOUT).await;
    let without_call = client.exchange(&[cancel(5), ping()]).await;
    assert_eq!(without_call, [GoAway(5, ENHANCE_YOUR_CALM), Closed]);
}

#[tokio::test(start_paused = true)]
async fn the_acknowledgement_of_a_bdp_ping_waits_only_while_responses_are_small() {
    let mut client = Client::new(limits()).await;
    let bdp_ping = frame(PING, 0, 0, &BDP_PING);
    let received = client.exchange(&[bdp_ping.clone(), get(1, "/short")]).await;
    assert_eq!(received, [Headers(1, false), Data(1, 5, true)]);
    assert_eq!(timed(&mut client).await, (PingAck(BDP_PING), 1));
    client.exchange(&[get(3, "/flood")]).await;
    assert_eq!(client.exchange(&[bdp_ping]).await, [PingAck(BDP_PING)]);
}
