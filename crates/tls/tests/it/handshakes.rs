//! Which clients a server accepts, and which servers a client accepts.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use decube_tls::{ClientAuth, ClientTls, ServerLimits, ServerTls, Socket, TlsError, TlsFiles};
use rcgen::{
    BasicConstraints, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, SanType, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::ca::{LOCALHOST, Leaf, TestCa, trusting};

/// A connection's two ends.
async fn connected() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    let (client, server) = tokio::join!(TcpStream::connect(address), listener.accept());
    (client.expect("a connection"), server.expect("a connection").0)
}

/// Makes a handshake and exchanges a word: a TLS 1.3 server rejects a client only after the client
/// has finished its part.
pub(crate) async fn talk(
    server: &ServerTls,
    client: &ClientTls,
) -> (io::Result<Socket>, io::Result<Socket>) {
    let (client_stream, server_stream) = connected().await;
    let accepted = async {
        let mut socket = server.accept(server_stream).await?;
        let mut word = [0; 4];
        socket.read_exact(&mut word).await?;
        socket.write_all(&word).await?;
        socket.flush().await?;
        Ok(socket)
    };
    let connected = async {
        let mut socket = client.connect("localhost", client_stream).await?;
        socket.write_all(b"word").await?;
        socket.flush().await?;
        let mut word = [0; 4];
        socket.read_exact(&mut word).await?;
        assert_eq!(&word, b"word");
        Ok(socket)
    };
    let both = async { tokio::join!(accepted, connected) };
    tokio::time::timeout(Duration::from_secs(20), both).await.expect("an end within the bound")
}

fn server(files: TlsFiles) -> ServerTls {
    ServerTls::open(files, ServerLimits::default()).expect("good files")
}

/// A client of one CA that trusts another.
fn client(own: &TestCa, trusted: &TestCa) -> ClientTls {
    let files = trusting(own.issue("client", &LOCALHOST), &trusted.ca_file());
    ClientTls::open(files).expect("good files")
}

fn requiring(files: TlsFiles, ca: &TestCa, client_auth: ClientAuth) -> TlsFiles {
    TlsFiles { client_auth, ..trusting(files, &ca.ca_file()) }
}

async fn check_rejected_by_client(leaf: &Leaf, trusted: Option<&TestCa>) {
    let ca = TestCa::new("ours");
    let server = server(ca.issue("server", leaf));
    let client = client(&ca, trusted.unwrap_or(&ca));
    let (accepted, connected) = talk(&server, &client).await;
    assert!(connected.is_err(), "the client is warned of {} until {}", leaf.host, leaf.ends);
    assert!(accepted.is_err(), "the server accepts the connection");
    assert_eq!(server.handshake_failures(), 1);
}

#[tokio::test]
async fn a_trusted_certificate_serves() {
    let ca = TestCa::new("ours");
    let server = server(ca.issue("server", &LOCALHOST));
    let (accepted, connected) = talk(&server, &client(&ca, &ca)).await;
    connected.expect("the client trusts it");
    assert!(!accepted.expect("served").is_authenticated(), "the server requested no certificate");
    assert_eq!(server.handshake_failures(), 0);
}

#[tokio::test]
async fn clients_reject_a_server_that_is_untrusted_expired_or_has_another_name() {
    check_rejected_by_client(&LOCALHOST, Some(&TestCa::new("another"))).await;
    check_rejected_by_client(&Leaf { ends: 2001, ..LOCALHOST }, None).await;
    check_rejected_by_client(&Leaf { host: "another", ..LOCALHOST }, None).await;
}

#[tokio::test]
async fn a_required_certificate_is_checked() {
    let (ours, others) = (TestCa::new("ours"), TestCa::new("others"));
    let files = requiring(ours.issue("server", &LOCALHOST), &ours, ClientAuth::Require);
    let server = server(files);
    let (accepted, connected) = talk(&server, &client(&ours, &ours)).await;
    connected.expect("a good certificate");
    assert!(accepted.expect("served").is_authenticated());
    let (accepted, connected) = talk(&server, &client(&others, &ours)).await;
    assert!(accepted.is_err() && connected.is_err(), "issued by another authority");
}

/// A client with an expired certificate could resume its session for ever.
#[tokio::test]
async fn only_sessions_without_client_certificates_are_resumed() {
    let ca = TestCa::new("ours");
    for (client_auth, is_resumed) in [(ClientAuth::None, true), (ClientAuth::Require, false)] {
        let server = server(requiring(ca.issue("server", &LOCALHOST), &ca, client_auth));
        let client = client(&ca, &ca);
        talk(&server, &client).await.1.expect("a first session");
        let (Ok(Socket::Tls(second)), _) = talk(&server, &client).await else { panic!("rejected") };
        assert_eq!(second.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed), is_resumed);
    }
}

/// A CA's own certificate, used by a client or a server.
pub(crate) fn own_certificate(ca: &TestCa) -> TlsFiles {
    let (cert_file, key_file) = (ca.ca_file(), ca.path("ca.key"));
    TlsFiles { cert_file, key_file, ca_file: None, client_auth: ClientAuth::None }
}

/// Uses a CA's own certificate for a client and for a server. The other side trusts `trusted`.
/// Returns whether the client and the server were accepted.
async fn shown_by(shown: &TestCa, trusted: &TestCa) -> (bool, bool) {
    let others = TestCa::new("others");
    let files = others.issue("server", &LOCALHOST);
    let strict = server(requiring(files, trusted, ClientAuth::Require));
    let with_it = ClientTls::open(trusting(own_certificate(shown), &others.ca_file()));
    let (accepted, _) = talk(&strict, &with_it.expect("good files")).await;
    let (_, connected) = talk(&server(own_certificate(shown)), &client(&others, trusted)).await;
    (accepted.is_ok_and(|socket| socket.is_authenticated()), connected.is_ok())
}

#[tokio::test]
async fn a_ca_certificate_is_accepted_where_it_is_listed() {
    let (ours, same_name) = (TestCa::new("ours"), TestCa::new("ours"));
    assert_eq!(shown_by(&ours, &ours).await, (true, true));
    assert_eq!(shown_by(&ours, &same_name).await, (false, false), "another of the same name");
}

#[tokio::test]
async fn a_ca_certificate_is_accepted_only_within_its_dates_and_purposes() {
    let expired = TestCa::with("ours", |params| params.not_after = date_time_ymd(2001, 1, 1));
    assert_eq!(shown_by(&expired, &expired).await, (false, false));
    let for_servers = TestCa::with("ours", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    assert_eq!(shown_by(&for_servers, &for_servers).await, (false, true));
    for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::ExplicitNoCa] {
        let for_all = TestCa::with("ours", |params| {
            params.is_ca = is_ca;
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
        });
        assert_eq!(shown_by(&for_all, &for_all).await, (true, true));
    }
    let common_name = TestCa::with("localhost", |params| params.subject_alt_names.clear());
    assert_eq!(shown_by(&common_name, &common_name).await, (true, false));
    let elsewhere = TestCa::with("ours", |params| {
        params.subject_alt_names = vec![SanType::DnsName("another".try_into().expect("a name"))];
    });
    assert_eq!(shown_by(&elsewhere, &elsewhere).await, (true, false));
}

/// Issues certificates for a client and a server. The other side trusts `CA`. Returns whether
/// the client and the server were accepted.
async fn issued_by(ca: &TestCa) -> (bool, bool) {
    let others = TestCa::new("others");
    let files = others.issue("server", &LOCALHOST);
    let strict = server(requiring(files, ca, ClientAuth::Require));
    let (accepted, _) = talk(&strict, &client(ca, &others)).await;
    let theirs = server(ca.issue("server", &LOCALHOST));
    let (_, connected) = talk(&theirs, &client(&others, ca)).await;
    (accepted.is_ok_and(|socket| socket.is_authenticated()), connected.is_ok())
}

#[tokio::test]
async fn a_listed_certificate_without_the_ca_flag_cannot_issue_others() {
    for is_ca in [IsCa::ExplicitNoCa, IsCa::NoCa] {
        let leaf = TestCa::with("ours", |params| params.is_ca = is_ca);
        assert_eq!(shown_by(&leaf, &leaf).await, (true, true));
        assert_eq!(issued_by(&leaf).await, (false, false));
    }
    let usages = |usage| TestCa::with("ours", |params| params.key_usages = vec![usage]);
    let no_ca = usages(KeyUsagePurpose::DigitalSignature);
    assert_eq!(issued_by(&no_ca).await, (false, false));
    let ca = usages(KeyUsagePurpose::KeyCertSign);
    assert_eq!(issued_by(&ca).await, (true, true));
}

#[tokio::test]
async fn only_valid_cas_count_among_several() {
    let expired = TestCa::with("ours", |params| params.not_after = date_time_ymd(2001, 1, 1));
    let early = TestCa::with("ours", |params| params.not_before = date_time_ymd(2200, 1, 1));
    let valid = TestCa::new("ours");
    assert_eq!(issued_by(&expired).await, (false, false));
    assert_eq!(issued_by(&early).await, (false, false));
    // All three have the same name, and now share one file.
    let read = |ca: &TestCa| fs::read_to_string(ca.ca_file()).expect("a file");
    let all = [read(&expired), read(&early), read(&valid)].concat();
    for ca in [&expired, &early, &valid] {
        fs::write(ca.ca_file(), &all).expect("a file");
    }
    assert_eq!(issued_by(&expired).await, (false, false));
    assert_eq!(issued_by(&valid).await, (true, true));
}

#[tokio::test]
async fn a_listed_certificate_is_trusted_whatever_its_issuer() {
    let unknown = TestCa::new("unknown");
    for (ends, trusted) in [(2300, true), (2001, false)] {
        let leaf = unknown.issue("leaf", &Leaf { ends, ..LOCALHOST });
        let others = TestCa::new("others");
        let strict = TlsFiles {
            client_auth: ClientAuth::Require,
            ..trusting(others.issue("server", &LOCALHOST), &leaf.cert_file)
        };
        let itself = ClientTls::open(trusting(leaf.clone(), &others.ca_file()));
        let (accepted, _) = talk(&server(strict), &itself.expect("good files")).await;
        assert_eq!(accepted.is_ok_and(|socket| socket.is_authenticated()), trusted, "{ends}");
        let files = trusting(others.issue("client", &LOCALHOST), &leaf.cert_file);
        let client = ClientTls::open(files).expect("good files");
        assert_eq!(talk(&server(leaf), &client).await.1.is_ok(), trusted, "{ends}");
    }
}

/// A client with the certificate of `shown` and the key of `own`.
fn thief(shown: &TestCa, own: &TestCa, trusted: &TestCa) -> ClientConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let read = |path| CertificateDer::from_pem_file(path).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(own_certificate(own).key_file).expect("a key");
    let key = provider.key_provider.load_private_key(key).expect("a key of a known kind");
    let stolen = CertifiedKey::new(vec![read(shown.ca_file())], key);
    let mut roots = RootCertStore::empty();
    roots.add(read(trusted.ca_file())).expect("an authority");
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(stolen)))
}

#[tokio::test]
async fn a_client_with_a_ca_certificate_must_have_its_key() {
    let (ours, others) = (TestCa::new("ours"), TestCa::new("others"));
    let files = others.issue("server", &LOCALHOST);
    let strict = server(requiring(files, &ours, ClientAuth::Require));
    let accepted_of = async |own: &TestCa| {
        let connector = TlsConnector::from(Arc::new(thief(&ours, own, &others)));
        let (client_stream, server_stream) = connected().await;
        let name = ServerName::try_from("localhost").expect("a name");
        let (accepted, _client) =
            tokio::join!(strict.accept(server_stream), connector.connect(name, client_stream));
        accepted.is_ok()
    };
    assert!(accepted_of(&ours).await, "with the key");
    assert!(!accepted_of(&others).await, "with another");
}

#[tokio::test]
async fn a_silent_client_is_closed_after_the_timeout_and_one_beyond_the_limit_waits() {
    let ca = TestCa::new("ours");
    let limits = ServerLimits { handshake_timeout: Duration::from_millis(100), handshakes_max: 1 };
    let files = ca.issue("server", &LOCALHOST);
    let server = ServerTls::open(files, limits).expect("good files");
    let ((_silent, first), (_quiet, second)) = (connected().await, connected().await);
    let (first, second) = tokio::join!(server.accept(first), server.accept(second));
    for ended in [first, second] {
        assert_eq!(ended.err().map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
    }
    assert_eq!(server.handshake_failures(), 2);
}

#[test]
fn bad_files_are_rejected_by_name() {
    let ca = TestCa::new("ours");
    let good = ca.issue("good", &LOCALHOST);
    let other = ca.issue("other", &LOCALHOST);
    let check = |files: TlsFiles, expected: &str| {
        let error = ServerTls::open(files, ServerLimits::default()).err().expect("refused");
        assert!(error.to_string().contains(expected), "{error}");
    };
    let absent = ca.path("absent.pem");
    check(TlsFiles { cert_file: absent, ..good.clone() }, "absent.pem: No such file");
    let mismatched = TlsFiles { key_file: other.key_file, ..good.clone() };
    check(mismatched, "good.pem: keys may not be consistent");
    let no_key = TlsFiles { key_file: good.cert_file.clone(), ..good.clone() };
    check(no_key, "good.pem does not contain a valid private key: the file contains none");
    let no_certificate = TlsFiles { cert_file: good.key_file.clone(), ..good.clone() };
    check(no_certificate, "good.key does not contain a valid certificate: the file contains none");
    let no_cas = TlsFiles { client_auth: ClientAuth::Require, ..good.clone() };
    check(no_cas, "set ca_file");
    let error = ClientTls::open(good).err().expect("a client needs authorities");
    assert!(matches!(error, TlsError::NoCa { .. }));
}
