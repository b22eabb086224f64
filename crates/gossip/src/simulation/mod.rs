//! Members in a simulated network: loss, partitions, restarts and pauses.

mod simulator;

use std::time::Duration;

use crate::identity::MemberId;
use crate::options::Timing;
use crate::peers::PeerState;
use rand::RngExt;
use simulator::{Simulator, address};

const fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

/// A cluster whose members know each other.
fn formed(seed: u64, count: usize) -> Simulator {
    let mut sim = Simulator::new(seed, count);
    sim.run_until(ms(2_000), Simulator::is_agreed);
    sim
}

#[test]
fn thirty_members_find_each_other_and_see_changes_at_once() {
    let mut sim = Simulator::new(1, 30);
    let formed = sim.run_until(ms(2_000), Simulator::is_agreed);
    assert!(formed < ms(100), "{formed:?}");
    for member in [0, 7, 29] {
        sim.publish(member, "changed");
        let spread = sim.run_until(ms(1_000), Simulator::is_agreed);
        assert!(spread < ms(10), "{spread:?}");
    }
}

#[test]
fn changes_during_exchanges_are_not_delayed() {
    let mut sim = formed(2, 5);
    for change in 0..3_000 {
        let member = sim.random.random_range(0..5);
        sim.publish(member, &change.to_string());
        if change % 10 == 0 {
            let spread = sim.run_until(ms(1_000), Simulator::is_agreed);
            assert!(spread < ms(20), "{spread:?}");
        }
        let pause = sim.random.random_range(0..3_000);
        sim.run_for(Duration::from_micros(pause));
    }
}

#[test]
fn a_dead_member_is_found_and_its_restart_is_seen_at_once() {
    for seed in 0..8 {
        let mut sim = formed(seed, 3);
        sim.kill(1);
        let found = sim.run_until(ms(20_000), |sim| sim.all_see(1, PeerState::Dead));
        assert!(found > ms(4_000) && found < ms(9_000), "{found:?}");
        sim.start(1, "back");
        sim.join(1, &[2]);
        let back = sim.run_until(ms(1_000), Simulator::is_agreed);
        assert!(back < ms(20), "{back:?}");
    }
}

#[test]
fn a_quick_restart_is_no_death() {
    let mut sim = formed(3, 5);
    sim.start(4, "second life");
    sim.join(4, &[1]);
    let seen = sim.run_until(ms(1_000), Simulator::is_agreed);
    assert!(seen < ms(20), "{seen:?}");
    for _ in 0..200 {
        sim.run_for(ms(100));
        assert!(sim.all_see(4, PeerState::Alive));
    }
}

#[test]
fn a_member_whose_clock_went_back_is_alive_again() {
    let mut sim = formed(4, 3);
    sim.start_as(2, "from the past", MemberId { address: address(2).into(), generation: 5 });
    sim.join(2, &[0, 1]);
    sim.run_until(ms(1_000), Simulator::is_agreed);
    sim.run_for(ms(30_000));
    assert!(sim.is_agreed());
}

#[test]
fn loss_of_datagrams_kills_no_member() {
    for (seed, loss) in [(5, 0.3), (6, 0.6), (7, 1.0)] {
        let mut sim = formed(seed, 5);
        sim.loss = loss;
        for _ in 0..600 {
            sim.run_for(ms(100));
            for (member, other) in [(0, 1), (3, 2), (4, 0)] {
                let (state, _, silent) = sim.view(member, other).unwrap();
                assert_eq!(state, PeerState::Alive, "{loss}");
                assert!(silent < ms(20_000), "{loss} {silent:?}");
            }
        }
        sim.publish(2, "with loss");
        sim.run_until(ms(1_000), Simulator::is_agreed);
        sim.kill(2);
        sim.run_until(ms(20_000), |sim| sim.all_see(2, PeerState::Dead));
    }
}

#[test]
fn a_partition_heals() {
    for seed in 0..8 {
        let mut sim = formed(seed, 5);
        sim.apart = [0, 1].into();
        sim.run_for(ms(1_000));
        sim.publish(0, "small side");
        sim.publish(4, "large side");
        sim.run_for(ms(60_000));
        for (member, other) in [(0, 2), (1, 4), (3, 0), (4, 1)] {
            assert_eq!(sim.view(member, other).unwrap().0, PeerState::Dead);
        }
        for (member, other) in [(0, 1), (2, 3), (4, 2)] {
            assert_eq!(sim.view(member, other).unwrap().0, PeerState::Alive);
        }
        sim.apart.clear();
        let healed = sim.run_until(ms(20_000), Simulator::is_agreed);
        assert!(healed < ms(10_000), "{healed:?}");
        sim.run_for(ms(30_000));
        assert!(sim.is_agreed());
    }
}

#[test]
fn a_paused_member_takes_nobody_for_dead() {
    for seed in 0..8 {
        let count = 2 + usize::try_from(seed % 4).unwrap();
        let mut sim = formed(seed, count);
        sim.run_for(ms(seed * 130));
        sim.pause(0);
        sim.run_for(ms(60_000));
        assert!(sim.all_see(0, PeerState::Dead));
        sim.resume(0);
        for _ in 0..100 {
            for other in 1..count {
                let (state, _, silent) = sim.view(0, other).unwrap();
                assert!(state.is_active() && silent < ms(10_000), "{state:?} {silent:?}");
            }
            sim.run_for(ms(100));
        }
        assert!(sim.is_agreed());
    }
}

#[test]
fn a_member_that_leaves_is_not_dead_and_is_forgotten_after_a_day() {
    let mut sim = Simulator::new(9, 0);
    let minute = Duration::from_secs(60);
    sim.timing = Timing { probe_interval: minute, probe_timeout: minute / 2, suspicion: minute };
    for member in 0..4 {
        sim.start(member, "");
        sim.join(member, &[0]);
    }
    sim.run_until(ms(1_000), Simulator::is_agreed);
    sim.leave(3);
    assert!(sim.all_see(3, PeerState::Left));
    sim.run_for(minute * 60 * 23);
    assert!(sim.all_see(3, PeerState::Left));
    // A member that starts later learns it too, and forgets it at the same time.
    sim.start(2, "");
    sim.join(2, &[0]);
    sim.run_for(minute);
    assert!(sim.all_see(3, PeerState::Left));
    sim.run_for(minute * 70);
    for member in 0..3 {
        assert_eq!(sim.view(member, 3), None);
    }
}

#[test]
fn many_dead_members_leave_room_for_new_ones() {
    let mut sim = formed(11, 3);
    for member in 3..80 {
        sim.start(member, "short life");
        sim.join(member, &[member % 3]);
        sim.run_until(ms(1_000), Simulator::is_agreed);
        if member < 78 {
            sim.kill(member);
        }
        sim.run_for(ms(3_000));
    }
    sim.run_for(ms(20_000));
    assert!(sim.is_agreed());
    let changes = sim.protocol(0).peers.changes;
    sim.run_for(ms(20_000));
    assert_eq!(sim.protocol(0).peers.changes, changes);
}

#[test]
fn two_members_with_one_address_cause_little_traffic() {
    let mut sim = formed(10, 4);
    sim.start_as(4, "copy", MemberId { address: address(1).into(), generation: u64::MAX / 2 });
    sim.join(4, &[0, 1]);
    sim.run_for(ms(10_000));
    sim.actions = 0;
    sim.run_for(ms(60_000));
    assert!(sim.actions < 60 * 5 * 20, "{}", sim.actions);
}

/// One random fault, or the end of one.
fn disturb(sim: &mut Simulator, member: usize) {
    match sim.random.random_range(0..9) {
        0 | 1 => sim.kill(member),
        2 if sim.is_running(member) => sim.pause(member),
        3 if sim.is_running(member) => sim.leave(member),
        4 => sim.apart = [member, (member + 1) % 5].into(),
        5 => sim.apart.clear(),
        6 => sim.loss = sim.random.random_range(0.0..1.0),
        7 if sim.is_running(member) => sim.publish(member, "changed"),
        _ => revive(sim, member),
    }
}

fn revive(sim: &mut Simulator, member: usize) {
    if sim.is_paused(member) {
        sim.resume(member);
    } else if !sim.is_running(member) {
        sim.start(member, "new life");
        sim.join(member, &[0, 1, 2, 3, 4]);
    }
}

#[test]
fn members_agree_after_any_faults() {
    let effort: u64 =
        std::env::var("TEST_EFFORT").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    for seed in 0..effort * 10 {
        let mut sim = formed(seed, 5);
        for _ in 0..30 {
            let member = sim.random.random_range(0..5);
            disturb(&mut sim, member);
            let pause = sim.random.random_range(0..8_000);
            sim.run_for(ms(pause));
        }
        sim.apart.clear();
        sim.loss = 0.1;
        (0..5).for_each(|member| revive(&mut sim, member));
        sim.run_until(ms(30_000), Simulator::is_agreed);
        sim.run_for(ms(20_000));
        assert!(sim.is_agreed(), "{seed}");
        assert_eq!(sim.rejected, 0, "{seed}");
    }
}
