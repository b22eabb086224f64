//! The HTTP endpoints, over plain HTTP/1.1.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use decube_engine::{Alarm, AlarmKind, Command, Completion, Error, Mailbox};
use socket2::SockRef;

use crate::served::{Served, serve};

/// Status line and body of a response.
pub(crate) fn request(served: &Served, method: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(served.server.local_address()).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    write!(stream, "{method} {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n")
        .expect("a request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("an answer");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

fn check(served: &Served, path: &str, status: u16, body: &str) {
    let (line, received) = request(served, "GET", path);
    assert!(line.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {line}");
    assert_eq!(received, body, "{path}");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_endpoints_respond_like_etcds() {
    let served = serve();
    check(&served, "/health", 200, r#"{"health":"true","reason":""}"#);
    check(&served, "/livez", 200, "ok\n");
    check(&served, "/livez/serializable_read", 200, "ok\n");
    check(&served, "/livez?verbose", 200, "[+]serializable_read ok\nok\n");
    check(&served, "/readyz", 200, "ok\n");
    let verbose = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
                   [+]non_learner ok\n";
    check(&served, "/readyz?verbose", 200, &format!("{verbose}ok\n"));
    let without = verbose.replace("[+]non_learner ok\n", "");
    check(&served, "/readyz?verbose&exclude=non_learner", 200, &format!("{without}ok\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_store_is_unhealthy_and_not_ready() {
    let served = serve();
    served.engine.close();
    let reason = "RANGE ERROR:the store is closed";
    let body = format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n");
    check(&served, "/health", 503, &body);
    check(&served, "/livez", 503, &format!("[-]serializable_read failed: {reason}\n\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_is_unhealthy_unless_it_is_excluded() {
    let served = serve();
    let alarm = Alarm { member_id: 1, kind: AlarmKind::NoSpace };
    served.engine.execute(Command::Alarm { alarm, raised: true }).expect("an alarm");
    check(&served, "/health", 503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n");
    let (_, page) = request(&served, "GET", "/metrics");
    let line = r#"etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"} 1"#;
    assert!(page.lines().any(|found| found == line), "{page}");
    check(&served, "/health?exclude=NOSPACE", 200, r#"{"health":"true","reason":""}"#);
    check(&served, "/readyz", 200, "ok\n");
}

/// A mailbox that panics when it receives responses.
struct Panics;

impl Mailbox for Panics {
    fn deliver(&self, _: Vec<Completion>) {
        panic!("this test stops the writer");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_no_longer_takes_writes_is_live_but_not_ready() {
    let served = serve();
    let mailbox: Arc<dyn Mailbox> = Arc::new(Panics);
    let put = decube_engine::PutRequest { key: "key".into(), ..Default::default() };
    served.engine.submit(Command::Put(put.clone()), &mailbox, 0).expect("a place in the queue");
    // The next write may be in the same group commit, which is durable; the one after it fails.
    drop(served.engine.execute(Command::Put(put.clone())));
    let rejected = served.engine.execute(Command::Put(put));
    assert!(matches!(rejected, Err(Error::Latched { .. })));
    check(&served, "/livez", 200, "ok\n");
    check(&served, "/health?serializable=true", 200, r#"{"health":"true","reason":""}"#);
    for path in ["/readyz", "/health"] {
        let (line, body) = request(&served, "GET", path);
        assert!(line.starts_with("HTTP/1.1 503 "), "{path}: {line}");
        assert!(body.contains("this test stops the writer"), "{path}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_contains_etcds_and_decubes() {
    let served = serve();
    let body = format!(
        r#"{{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0","decube":"{}"}}"#,
        env!("CARGO_PKG_VERSION")
    );
    check(&served, "/version", 200, &body);
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_paths_are_404_and_other_methods_405() {
    let served = serve();
    check(&served, "/", 404, "404 page not found\n");
    check(&served, "/v2/keys", 404, "404 page not found\n");
    check(&served, "/readyz/nothing", 404, "404 page not found\n");
    assert!(request(&served, "POST", "/health").0.starts_with("HTTP/1.1 405 "));
    check(&served, "/etcdserverpb.KV/Range", 415, "this is gRPC\n");
}

/// Sends requests as `printf ... | nc` does.
fn post_and_half_close(served: &Served, path: &str, body: &str, count: usize) -> TcpStream {
    let mut stream = TcpStream::connect(served.server.local_address()).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    // The requests and their end leave in one segment, even if this thread is preempted.
    SockRef::from(&stream).set_tcp_cork(true).expect("a corked socket");
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").repeat(count).as_bytes()).expect("requests");
    stream.shutdown(Shutdown::Write).expect("a half-close");
    stream
}

fn read_until_closed(stream: TcpStream) -> String {
    io::read_to_string(stream).expect("the end of the connection")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_half_closes_gets_its_responses() {
    let served = serve();
    for count in [1, 3].repeat(5) {
        let stream = post_and_half_close(&served, "/v3/kv/put", r#"{"key":"YQ=="}"#, count);
        let responses = read_until_closed(stream);
        assert_eq!(responses.matches("200 OK").count(), count, "{responses}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn its_request_may_take_many_reads() {
    let body = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "eHh4".repeat(1 << 18));
    let served = serve();
    let response = read_until_closed(post_and_half_close(&served, "/v3/kv/put", &body, 1));
    assert!(response.contains("200 OK"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn its_watch_ends_because_it_may_have_left() {
    let (served, body) = (serve(), r#"{"create_request":{"key":"YQ=="}}"#);
    let stream = post_and_half_close(&served, "/v3/watch", body, 1);
    assert!(read_until_closed(stream).contains("200 OK"));
}

#[tokio::test(flavor = "multi_thread")]
async fn its_large_response_is_complete_however_slowly_it_reads() {
    // More than the buffers of both sockets hold.
    let (served, value) = (serve(), "x".repeat(1 << 20));
    for key in ["a", "b", "c", "d"] {
        served.put_directly(key, &value);
    }
    let stream =
        post_and_half_close(&served, "/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#, 1);
    stream.peek(&mut [0]).expect("the first byte");
    tokio::time::sleep(Duration::from_secs(6)).await;
    let response = read_until_closed(stream);
    assert!(response.contains(r#""count":"4"}"#), "cut off after {} bytes", response.len());
}
