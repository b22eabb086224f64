//! Certificates that change while connections are open.

use std::fs;
use std::time::Duration;

use decube_tls::{ClientTls, ServerLimits, ServerTls};
use rcgen::date_time_ymd;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::ca::{LOCALHOST, Leaf, TestCa, trusting};
use crate::handshakes::{own_certificate, talk};

const INTERVAL: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_new_certificate_is_used_and_old_connections_stay_open() {
    let (old, new) = (TestCa::new("old"), TestCa::new("new"));
    let files = old.issue("server", &LOCALHOST);
    let server = ServerTls::open(files.clone(), ServerLimits::default()).expect("good files");
    let trusts_old = trusting(old.issue("client", &LOCALHOST), &old.ca_file());
    let trusts_old = ClientTls::open(trusts_old).expect("good files");
    let trusts_new = trusting(new.issue("client", &LOCALHOST), &new.ca_file());
    let trusts_new = ClientTls::open(trusts_new).expect("good files");
    assert!(!server.reload().expect("good files"), "nothing changed");
    let (Ok(mut accepted), Ok(mut connected)) = talk(&server, &trusts_old).await else {
        panic!("the old certificate serves");
    };

    let replacement = new.issue("server", &Leaf { ends: 2200, ..LOCALHOST });
    fs::copy(&replacement.cert_file, &files.cert_file).expect("a copy");
    fs::copy(&replacement.key_file, &files.key_file).expect("a copy");
    assert!(server.reload().expect("good files"), "it is in use");
    assert!(talk(&server, &trusts_new).await.1.is_ok());
    assert!(talk(&server, &trusts_old).await.1.is_err());
    assert_eq!(server.status().not_after_s, 7_258_118_400, "1 January 2200");

    accepted.write_all(b"still").await.expect("the old connection is open");
    accepted.flush().await.expect("the old connection is open");
    let mut word = [0; 5];
    connected.read_exact(&mut word).await.expect("the old connection is open");
    assert_eq!(&word, b"still");
}

#[tokio::test]
async fn an_invalid_pair_is_reported_until_it_is_fixed_and_the_old_one_stays() {
    let ca = TestCa::new("ours");
    let files = ca.issue("server", &LOCALHOST);
    let server = ServerTls::open(files.clone(), ServerLimits::default()).expect("good files");
    let client = trusting(ca.issue("client", &LOCALHOST), &ca.ca_file());
    let client = ClientTls::open(client).expect("good files");
    let before = server.status();
    assert_eq!(before.rejected, None);

    // The state between the two writes of a program that replaces the files one after the other.
    let next = ca.issue("next", &Leaf { ends: 2200, ..LOCALHOST });
    fs::copy(&next.cert_file, &files.cert_file).expect("a copy");
    server.reload().expect_err("the key is another's");
    let rejected = server.status();
    assert!(rejected.rejected.is_some_and(|reason| reason.contains("server.key")));
    assert_eq!(rejected.not_after_s, before.not_after_s);
    assert!(talk(&server, &client).await.1.is_ok(), "the old pair serves");
    assert!(!server.reload().expect("this pair is known"), "the same bad pair");
    assert!(server.status().rejected.is_some());

    fs::copy(&next.key_file, &files.key_file).expect("a copy");
    assert!(server.reload().expect("they fit"));
    assert_eq!(server.status().rejected, None);
    fs::remove_file(&files.cert_file).expect("a file to remove");
    server.reload().expect_err("it is gone");
    fs::copy(&next.cert_file, &files.cert_file).expect("a copy");
    assert!(server.reload().expect("it is back"));
    assert_eq!(server.status().rejected, None);
}

#[test]
fn a_valid_certificate_is_not_replaced_by_an_expired_or_future_one() {
    let expired = TestCa::with("expired", |params| params.not_after = date_time_ymd(2001, 1, 1));
    let future = TestCa::with("future", |params| params.not_before = date_time_ymd(2200, 1, 1));
    for (next, reason) in [(expired, "has expired"), (future, "is not valid yet")] {
        let valid = TestCa::new("valid");
        let (files, next) = (own_certificate(&valid), own_certificate(&next));
        let server = ServerTls::open(files.clone(), ServerLimits::default()).expect("good files");
        fs::copy(&next.cert_file, &files.cert_file).expect("a copy");
        fs::copy(&next.key_file, &files.key_file).expect("a copy");
        server.reload().expect_err("clients would reject it");
        server.reload().expect_err("it is checked again, because time passes");
        assert!(server.status().rejected.is_some_and(|rejected| rejected.contains(reason)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_files_are_read_once_per_interval() {
    let ca = TestCa::new("ours");
    let files = ca.issue("server", &LOCALHOST);
    let server = ServerTls::open(files, ServerLimits::default()).expect("good files");
    let before = server.status().not_after_s;
    let following = server.clone();
    let following = tokio::spawn(async move { following.follow_files(INTERVAL).await });
    ca.issue("server", &Leaf { ends: 2200, ..LOCALHOST });
    let changed = async {
        while server.status().not_after_s == before {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    // The clock is paused, but the disk may take a moment.
    tokio::time::timeout(2 * INTERVAL, changed).await.expect("within the interval");
    following.abort();
}
