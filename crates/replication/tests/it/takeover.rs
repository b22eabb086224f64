//! Which servers may take over: those that hold a copy of the data.

use std::sync::Arc;
use std::time::SystemTime;

use decube_engine::vfs::Faulty;
use decube_engine::{Command, Engine, LeaseId, Role};
use decube_replication::PromoteError;

use crate::held::Held;
use crate::link::Link;
use crate::member::{Member, pair, running_pair, wait_until, wait_until_equal};

/// Why a promotion is rejected.
fn rejection(standby: &Member) -> String {
    let missing = standby.status().missing.expect("the status says so before");
    match standby.replication().promote(false) {
        Err(PromoteError::NoCopy { missing: rejected }) => assert_eq!(rejected, missing),
        other => panic!("the promotion came to {other:?}"),
    }
    assert_eq!(standby.status().role, Role::Standby, "nothing changed");
    missing
}

/// A standby that never reached its primary could be promoted, with an empty store. When the old
/// primary returned, both were primaries and neither reported it.
#[test]
fn a_standby_without_a_copy_is_promoted_only_by_force_and_then_both_primaries_report_it() {
    let (mut old, mut new) = pair(70);
    old.start(Role::Primary);
    old.put_many("a", 10);
    old.stop();
    new.start(Role::Standby);
    wait_until("the primary was dialed", &[&new], || new.status().peers[0].failures > 0);
    let missing = rejection(&new);
    assert!(missing.contains("never received a copy"), "{missing}");
    assert!(missing.contains(&new.peers[0]), "{missing}");
    new.replication().promote(true).unwrap();
    assert_eq!((new.status().role, new.status().missing), (Role::Primary, None));

    old.start(Role::Primary);
    for member in [&old, &new] {
        wait_until("it reports the other primary", &[&old, &new], || {
            member.status().conflict.is_some_and(|reason| reason.contains("two primaries"))
        });
    }
    // One of them becomes a standby without data.
    new.stop();
    new.disk = Faulty::new(71);
    new.start(Role::Standby);
    wait_until_equal(&old, &new);
    let both = [&old, &new];
    wait_until("the conflict is over", &both, || {
        both.iter().all(|m| m.status().conflict.is_none())
    });
}

#[test]
fn a_standby_that_is_still_receiving_its_first_copy_is_not_promoted() {
    let (mut primary, mut standby) = pair(72);
    let held = Held::new(&standby.disk, "install-");
    standby.detour = Some(Arc::new(held.clone()));
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    standby.start(Role::Standby);
    wait_until("the copy has begun", &[&primary, &standby], || held.holds());
    let missing = rejection(&standby);
    assert!(missing.contains("first copy"), "{missing}");
    held.let_go();
    wait_until_equal(&primary, &standby);
    assert_eq!(standby.status().missing, None);
}

#[test]
fn an_old_primary_is_not_promoted_before_it_has_the_data_of_the_new_term() {
    let (mut old, new) = running_pair(73);
    old.kill();
    new.replication().promote(false).unwrap();
    new.put_many("new", 10);
    let held = Held::new(&old.disk, "install-");
    old.detour = Some(Arc::new(held.clone()));
    old.start(Role::Primary);
    wait_until("the copy has begun", &[&old, &new], || held.holds());
    let missing = rejection(&old);
    assert!(missing.contains("since term 2 began"), "{missing}");
    held.let_go();
    wait_until_equal(&new, &old);
    assert_eq!(old.status().missing, None);
}

/// The rejection ended 90 s after the primary died or was demoted.
#[test]
fn a_standby_with_the_data_of_another_cluster_is_not_promoted() {
    let (mut primary, mut standby) = pair(74);
    let used_alone = Engine::open(standby.store_options()).unwrap();
    used_alone.execute(Command::LeaseGrant { id: LeaseId(5), ttl_s: 60 }).unwrap();
    used_alone.close();
    standby.start(Role::Standby);
    assert_eq!(standby.status().missing, None);
    primary.start(Role::Primary);
    primary.put_many("a", 10);
    wait_until("they met", &[&primary, &standby], || standby.status().missing.is_some());
    let missing = rejection(&standby);
    assert!(missing.contains("other data than its primary"), "{missing}");
    assert!(missing.contains("choose the data to keep"), "{missing}");
    primary.replication().demote().unwrap();
    wait_until("the primary is a standby", &[&primary, &standby], || {
        standby.status().conflict.is_none()
    });
    assert_eq!(rejection(&standby), missing);
}

/// The only copy of the data counted as missing, and the reason suggested to delete it.
#[test]
fn a_standby_takes_over_from_a_primary_that_lost_its_disk() {
    let (mut primary, mut standby) = running_pair(78);
    let revision = standby.status().revision;
    primary.kill();
    primary.disk = Faulty::new(79);
    primary.start(Role::Primary);
    for restart in [false, true] {
        if restart {
            standby.stop();
            standby.start(Role::Standby);
        }
        wait_until("they met", &[&primary, &standby], || standby.status().conflict.is_some());
        let conflict = standby.status().conflict.unwrap();
        assert!(conflict.contains("choose the data to keep"), "{conflict}");
        assert!(conflict.contains("first is at revision 1"), "{conflict}");
        assert_eq!((standby.status().missing, standby.status().revision), (None, revision));
    }
    standby.replication().promote(false).unwrap();
}

#[test]
fn the_first_primary_takes_over_from_a_successor_that_lost_its_disk() {
    let (first, mut successor) = running_pair(82);
    successor.replication().promote(false).unwrap();
    wait_until_equal(&successor, &first);
    successor.kill();
    successor.disk = Faulty::new(83);
    successor.start(Role::Primary);
    wait_until("they met", &[&first, &successor], || first.status().conflict.is_some());
    first.replication().promote(false).unwrap();
}

/// The remaining primary reported the conflict for another 90 s.
#[test]
fn a_conflict_ends_when_one_of_the_primaries_is_demoted() {
    let (mut one, mut other) = pair(80);
    for member in [&mut one, &mut other] {
        member.start(Role::Primary);
        member.put_many("own", 10);
    }
    let both = [&one, &other];
    wait_until("they met", &both, || both.iter().all(|m| m.status().conflict.is_some()));
    other.replication().demote().unwrap();
    wait_until("the conflict is over", &both, || one.status().conflict.is_none());
}

/// A standby reported the conflict of its own primary with a foreign one, and that it had no copy.
#[test]
fn a_foreign_primary_does_not_concern_a_standby_that_copies_its_own() {
    let (_primary, standby) = running_pair(76);
    let mut foreign = Member::new("foreign", 77, &Link::new(), &[&standby.link]);
    foreign.start(Role::Primary);
    foreign.put_many("other data", 5);
    wait_until("they met", &[&standby, &foreign], || {
        foreign.status().peers[0].error.contains("belongs to cluster")
    });
    // After its first copy the standby dials again, and reports the conflict until it is fed.
    wait_until("the standby reports no conflict", &[&standby], || {
        let status = standby.status();
        (status.conflict, status.missing) == (None, None)
    });
}

#[test]
fn the_age_of_a_copy_is_known_after_a_restart_without_the_primary() {
    let (mut primary, mut standby) = running_pair(75);
    assert_eq!(primary.status().copied_at, None, "a primary has no copy");
    primary.put_many("after the first copy", 5);
    wait_until_equal(&primary, &standby);
    wait_until("it knows it", &[&standby], || standby.status().copied_at.is_some());
    primary.stop();
    let stopped_at = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    standby.stop();
    standby.start(Role::Standby);
    let last_write = standby.status().copied_at.expect("its log has frames");
    assert!(last_write <= stopped_at, "{last_write:?} {stopped_at:?}");
    standby.replication().promote(false).expect("an old copy is a copy");
}
