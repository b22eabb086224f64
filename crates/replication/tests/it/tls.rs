//! Members that authenticate with certificates.

use decube_engine::Role;
use decube_tls::{ClientAuth, TlsFiles};

use crate::ca::{LOCALHOST, TestCa, trusting};
use crate::member::{Member, pair, wait_until, wait_until_equal};

/// A certificate of a CA that also requires one from peers.
fn mutual(ca: &TestCa, name: &str) -> TlsFiles {
    let files = trusting(ca.issue(name, &LOCALHOST), &ca.ca_file());
    TlsFiles { client_auth: ClientAuth::Require, ..files }
}

/// Two members without a token that dial each other by name.
fn certified(seed: u64, first: TlsFiles, second: TlsFiles) -> (Member, Member) {
    let (mut a, mut b) = pair(seed);
    (a.token, b.token) = (None, None);
    (a.tls, b.tls) = (Some(first), Some(second));
    (a.peers, b.peers) = (vec![b.link.named_address()], vec![a.link.named_address()]);
    (a, b)
}

#[test]
fn certificates_of_one_ca_are_sufficient() {
    let ca = TestCa::new("the cluster's");
    let (first, second) = (mutual(&ca, "first"), mutual(&ca, "second"));
    let (mut primary, mut standby) = certified(80, first, second);
    primary.start(Role::Primary);
    primary.put_many("a", 50);
    standby.start(Role::Standby);
    wait_until_equal(&primary, &standby);
    standby.replication().promote(false).unwrap();
    wait_until("the old primary follows", &[&primary, &standby], || {
        primary.status().role == Role::Standby
    });
    wait_until_equal(&standby, &primary);
}

#[test]
fn a_peer_with_a_certificate_of_another_ca_receives_no_data() {
    let (ca, other) = (TestCa::new("the cluster's"), TestCa::new("another"));
    // It trusts the members, but they do not trust it.
    let stranger = trusting(other.issue("stranger", &LOCALHOST), &ca.ca_file());
    let (mut primary, mut standby) = certified(81, mutual(&ca, "first"), stranger);
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    standby.start(Role::Standby);
    wait_until("it is refused", &[&standby], || standby.status().peers[0].failures > 2);
    assert_eq!(standby.sequence(), 0);
}

#[test]
fn a_port_that_requires_no_certificate_rejects_peers_without_a_token() {
    let ca = TestCa::new("the cluster's");
    let lax = trusting(ca.issue("first", &LOCALHOST), &ca.ca_file());
    let (mut primary, mut standby) = certified(82, lax, mutual(&ca, "second"));
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    standby.start(Role::Standby);
    wait_until("it is refused", &[&standby], || {
        standby.status().peers[0].error.contains("must authenticate")
    });
    assert_eq!(standby.sequence(), 0);
}
