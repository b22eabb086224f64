//! The JSON gateway, over plain HTTP/1.1.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::served::{Served, serve};
use crate::standby::pair;

/// Sends a request, and returns a reader of the response.
fn send(served: &Served, path: &str, headers: &str, body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(served.server.local_address()).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    let length = body.len();
    let headers =
        if headers.contains("Host:") { headers } else { &format!("Host: localhost\r\n{headers}") };
    write!(
        stream,
        "POST {path} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .expect("a request");
    BufReader::new(stream)
}

/// The status and body of the response to a request.
fn post(served: &Served, path: &str, headers: &str, body: &str) -> (u16, String) {
    let mut response = String::new();
    send(served, path, headers, body).read_to_string(&mut response).expect("an answer");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.get(9..12).and_then(|status| status.parse().ok()).expect("a status");
    (status, body.to_owned())
}

/// The next line of a stream that contains this text.
fn line_with(response: &mut BufReader<TcpStream>, text: &str) -> String {
    let lines = response.lines().map(|line| line.expect("the stream is open"));
    lines.into_iter().find(|line| line.contains(text)).expect("a line")
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_get_json_responses() {
    let served = serve();
    let (status, body) = post(&served, "/v3/kv/put", "", r#"{"key":"Zm9v","value":"YmFy"}"#);
    assert!(status == 200 && body.contains(r#""revision":"2""#), "{body}");
    let (status, body) = post(&served, "/v3beta/kv/range", "", r#"{"key":"Zm9v"}"#);
    let keys = concat!(
        r#""kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","#,
        r#""value":"YmFy"}],"count":"1"}"#
    );
    assert!(status == 200 && body.ends_with(keys), "{body}");
    for (path, request, status, error) in [
        ("kv/range", "", 400, r#"{"code":3,"message":"etcdserver: key is not provided"}"#),
        (
            "lease/revoke",
            r#"{"ID":7}"#,
            404,
            r#"{"code":5,"message":"etcdserver: requested lease not found"}"#,
        ),
        ("election/leader", "{}", 500, r#"{"code":2,"message":"election: no leader"}"#),
        ("nothing", "{}", 404, r#"{"code":5,"message":"Not Found"}"#),
    ] {
        let response = post(&served, &format!("/v3/{path}"), "", request);
        assert_eq!(response, (status, error.to_owned()), "{path}");
    }
    for invalid in ["{", "x", r#"{"key":1}"#, "[]"] {
        assert_eq!(post(&served, "/v3/kv/range", "", invalid).0, 400, "{invalid}");
    }
    let large = format!(r#"{{"key":"Zm9v","value":"{}"}}"#, "YWFh".repeat(1_000_000));
    assert_eq!(post(&served, "/v3/kv/put", "", &large).0, 429);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_is_complete() {
    let served = serve();
    for key in 0..100 {
        served.put(&format!("k{key}"), &"v".repeat(3_000)).await;
    }
    let (status, chunks) =
        post(&served, "/v3/kv/range", "", r#"{"key":"aw==","range_end":"bA=="}"#);
    // It comes in chunks, each with its length before it.
    assert!(status == 200 && chunks.matches(&"dnZ2".repeat(100)).count() >= 100, "{status}");
    assert!(chunks.ends_with("],\"count\":\"100\"}\r\n0\r\n\r\n"), "{chunks}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sends_one_object_for_each_line() {
    let served = serve();
    let create = r#"{"create_request":{"key":"a2V5"}}"#;
    let mut watch = send(&served, "/v3/watch", "", create);
    line_with(&mut watch, r#"{"result":{"header":{"#);
    served.put("key", "value").await;
    let event = line_with(&mut watch, r#""events":[{"kv":{"key":"a2V5","#);
    assert!(event.starts_with(r#"{"result":{"#) && event.ends_with("}]}}"), "{event}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_with_its_requests() {
    let served = serve();
    let (status, body) = post(&served, "/v3/lease/keepalive", "", r#"{"ID":"5"} {"ID":6}"#);
    assert_eq!((status, body.matches(r#"{"result":{"#).count()), (200, 2), "{body}");
    for nothing in ["", "invalid"] {
        assert_eq!(post(&served, "/v3/lease/keepalive", "", nothing).0, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn web_pages_of_other_sites_are_rejected() {
    let served = serve();
    let address = served.server.local_address();
    for (headers, status) in [
        ("Host: page.example\r\n".to_owned(), 421),
        ("Host: p\u{e4}ge.example\r\n".to_owned(), 421),
        ("Host: [::1]:2379\r\n".to_owned(), 200),
        ("Host: store.localhost\r\n".to_owned(), 200),
        ("Origin: http://page.example\r\n".to_owned(), 403),
        ("Origin: null\r\n".to_owned(), 403),
        (format!("Host: {address}\r\nOrigin: http://{address}\r\n"), 200),
    ] {
        let response = post(&served, "/v3/kv/range", &headers, r#"{"key":"a2V5"}"#);
        assert_eq!(response.0, status, "{headers} {}", response.1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn access_control_protects_keys_here_too() {
    let served = serve();
    served.put_directly("/decube/access/server-secret", "secret");
    let key = r#"{"key":"L2RlY3ViZS9wb2RzL2E="}"#;
    let (status, body) = post(&served, "/v3/kv/range", "", key);
    assert!(status == 403 && body.contains("permission denied"), "{status} {body}");
    let create = format!("{{\"create_request\":{key}}}");
    line_with(&mut send(&served, "/v3/watch", "", &create), r#""canceled":true"#);
    let lock = r#"{"name":"L2RlY3ViZS9wb2Rz"}"#;
    assert_eq!(post(&served, "/v3/lock/lock", "", lock).0, 500);
    // Servers show the secret as metadata.
    let secret = "Grpc-Metadata-Decube-Server-Secret: secret\r\n";
    assert_eq!(post(&served, "/v3/kv/range", secret, key).0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_forwards_calls_to_the_primary() {
    let (primary, standby) = pair().await;
    assert_eq!(post(&standby, "/v3/kv/put", "", r#"{"key":"a2V5"}"#).0, 200);
    assert_eq!(primary.get("key").await.count, 1);
    let (status, body) = post(&standby, "/v3/lock/lock", "", r#"{"name":"a2V5"}"#);
    assert!(status == 200 && body.contains(r#""key":"a2V5L"#), "{body}");
}
