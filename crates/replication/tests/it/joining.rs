//! Standbys that join a cluster.

use std::sync::Arc;
use std::time::Duration;

use decube_engine::vfs::{Crash, Faulty};
use decube_engine::{
    Command, Error, InstallMode, NewNumbers, OfflineRestore, Role, SystemClock, TermStart,
};
use decube_replication::StartError;

use crate::link::Link;
use crate::member::{Member, pair, running_pair, wait_until, wait_until_equal};

#[test]
fn an_empty_standby_joins_a_primary_with_a_history() {
    let (mut primary, mut standby) = pair(20);
    primary.start(Role::Primary);
    primary.put_many("before", 500);
    primary.engine().execute(Command::Compact(primary.engine().revision())).unwrap();
    standby.start(Role::Standby);
    wait_until_equal(&primary, &standby);
    primary.put_many("after", 50);
    wait_until_equal(&primary, &standby);
}

#[test]
fn a_standby_that_is_too_far_behind_gets_a_dump() {
    let (mut primary, mut standby) = pair(21);
    primary.settings = |options| {
        options.checkpoint_bytes_min = 64 << 10;
        options.segment_bytes = 32 << 10;
        options.log_retention = Duration::ZERO;
        options.log_retention_bytes = 0;
    };
    primary.start(Role::Primary);
    standby.start(Role::Standby);
    primary.put_many("first", 20);
    wait_until_equal(&primary, &standby);
    let seen = standby.sequence();
    standby.stop();
    let too_old = |primary: &Member| {
        let (notify, _) = crate::member::notifier();
        primary.engine().follow(seen + 1, notify).is_err()
    };
    while !too_old(&primary) {
        primary.put_many("missed", 100);
    }
    standby.start(Role::Standby);
    wait_until_equal(&primary, &standby);
    assert!(standby.replication().tails().is_empty(), "it had nothing of its own");
}

#[test]
fn a_standby_follows_its_primary_through_a_restore() {
    let (primary, mut standby) = running_pair(29);
    for connected in [true, false] {
        let mut dump = primary.engine().dump(false).unwrap();
        let mut restore = primary.engine().installer(InstallMode::Restore).unwrap();
        primary.put_many("undone", 30);
        wait_until_equal(&primary, &standby);
        if !connected {
            standby.stop();
        }
        loop {
            let bytes = dump.take(64 << 10).unwrap();
            if bytes.is_empty() {
                break;
            }
            restore.push(&bytes).unwrap();
        }
        restore.commit().unwrap();
        if !connected {
            standby.start(Role::Standby);
        }
        wait_until_equal(&primary, &standby);
        primary.put_many("later", 30);
        wait_until_equal(&primary, &standby);
    }
}

#[test]
fn a_peer_with_a_different_token_receives_no_data() {
    let (mut primary, mut standby) = pair(22);
    standby.token = Some("guessed");
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    standby.start(Role::Standby);
    wait_until("it is refused", &[&standby], || standby.status().peers[0].failures > 2);
    let error = standby.status().peers[0].error.clone();
    assert!(error.contains("token"), "{error}");
    assert_eq!(standby.sequence(), 0);
    assert!(primary.status().peers.iter().all(|peer| !peer.connected));
}

#[test]
fn replication_does_not_start_without_authentication() {
    let mut member = Member::new("alone", 23, &Link::new(), &[]);
    member.start(Role::Primary);
    let mut options = member.options_for_another();
    options.token = None;
    let rejected = decube_replication::Replication::start(member.engine().clone(), options);
    assert!(matches!(rejected.err(), Some(StartError::NoProof)));
}

#[test]
fn a_standby_of_another_cluster_is_rejected_by_name() {
    let (mut primary, mut standby) = pair(24);
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    standby.start(Role::Primary);
    standby.put_many("mine", 10);
    standby.replication().demote().unwrap();
    wait_until("it is refused", &[&standby], || {
        standby.status().peers[0].error.contains("belongs to cluster")
    });
    let error = &standby.status().peers[0].error;
    assert!(error.contains("first") && error.contains("second"), "{error}");
    assert_eq!(standby.sequence(), 10, "it lost nothing");
}

#[test]
fn a_standby_ahead_of_a_primary_with_an_old_disk_saves_its_frames_and_is_seeded_again() {
    let (mut primary, standby) = running_pair(25);
    primary.stop();
    let old = primary.disk.crash(Crash::Process);
    primary.start(Role::Primary);
    primary.put_many("lost", 30);
    wait_until_equal(&primary, &standby);
    primary.kill();
    // An older state of the disk: later frames exist only on the standby.
    primary.disk = old;
    let had = standby.sequence();
    primary.start(Role::Primary);
    wait_until_equal(&primary, &standby);
    assert!(standby.sequence() < had);
    assert_eq!(standby.replication().tails().len(), 1, "{:?}", standby.replication().tails());
}

#[test]
fn a_primary_made_from_a_dump_seeds_its_old_standby_which_saves_the_missing_frames() {
    for (seed, numbers) in [(30, NewNumbers::FarAbove), (31, NewNumbers::Kept)] {
        let (mut primary, standby) = running_pair(seed);
        let dump = primary.engine().dump(false).unwrap().take(usize::MAX).unwrap();
        primary.put_many("lost", 10);
        wait_until_equal(&primary, &standby);
        primary.kill();
        primary.disk = Faulty::new(seed + 500);
        let mut restore = OfflineRestore::new(Arc::new(SystemClock::new()));
        restore.push(&dump).unwrap();
        restore.create(&primary.store_options(), numbers).unwrap();
        primary.start(Role::Primary);
        // The new frames have the numbers of the lost ones and higher ones.
        primary.put_many("new", 20);
        wait_until_equal(&primary, &standby);
        assert_eq!(standby.replication().tails().len(), 1, "{numbers:?}");
        assert_eq!(standby.status().term, 2);
    }
}

/// An empty standby that knows a term of another cluster.
fn empty_standby_that_knows_term_2(mut standby: Member) -> Member {
    let terms = [TermStart { term: 2, raised_by: 77, after_sequence: 5 }];
    let peers = std::mem::take(&mut standby.peers);
    standby.start(Role::Standby);
    standby.engine().learn_terms(&terms).expect("the terms are taken");
    assert_eq!((standby.status().term, standby.sequence()), (2, 0));
    standby.stop();
    standby.peers = peers;
    standby
}

#[test]
fn an_empty_standby_adopts_the_terms_of_the_cluster_that_it_joins() {
    let (mut primary, standby) = pair(32);
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    let mut standby = empty_standby_that_knows_term_2(standby);
    standby.start(Role::Standby);
    wait_until_equal(&primary, &standby);
    assert_eq!((primary.status().role, primary.status().term), (Role::Primary, 1));
    assert_eq!((standby.status().role, standby.status().term), (Role::Standby, 1));
    standby.stop();
    standby.start(Role::Standby);
    primary.put_many("b", 10);
    wait_until_equal(&primary, &standby);
}

#[test]
fn an_empty_standby_joins_a_cluster_in_the_same_term_of_another_member() {
    let (primary, standby) = pair(33);
    let mut primary = primary;
    primary.start(Role::Standby);
    primary.replication().promote(true).unwrap();
    primary.put_many("a", 10);
    assert_eq!(primary.status().term, 2);
    let mut standby = empty_standby_that_knows_term_2(standby);
    standby.start(Role::Standby);
    wait_until_equal(&primary, &standby);
    assert_eq!(standby.status().raised_by, primary.status().raised_by);
}

#[test]
fn a_peer_that_dials_often_does_not_shorten_the_delay_for_another_peer() {
    let links = [Link::new(), Link::new(), Link::new()];
    let [a, b, absent] = &links;
    let mut primary = Member::new("a", 34, a, &[b, absent]);
    primary.retry_interval = Duration::from_secs(3_600);
    let mut standby = Member::new("b", 35, b, &[a]);
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    let tries = || {
        let peers = primary.status().peers;
        peers.iter().find(|peer| peer.address == absent.address()).map(|peer| peer.failures)
    };
    wait_until("the absent peer was dialed", &[&primary], || tries() == Some(1));
    for _ in 0..5 {
        standby.start(Role::Standby);
        wait_until_equal(&primary, &standby);
        standby.stop();
    }
    assert_eq!(tries(), Some(1));
}

#[test]
fn three_members_have_the_same_data_and_only_one_accepts_writes() {
    let links = [Link::new(), Link::new(), Link::new()];
    let [a, b, c] = &links;
    let mut primary = Member::new("a", 26, a, &[b, c]);
    let mut standbys = [Member::new("b", 27, b, &[a, c]), Member::new("c", 28, c, &[a, b])];
    primary.start(Role::Primary);
    for standby in &mut standbys {
        standby.start(Role::Standby);
    }
    primary.put_many("a", 100);
    for standby in &standbys {
        wait_until_equal(&primary, standby);
        assert!(matches!(standby.put("x", "y"), Err(Error::NotPrimary)));
    }
}
