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
    let mut simulator = Simulator::new(seed, count);
    simulator.run_until(ms(2_000), Simulator::is_agreed);
    simulator
}

#[test]
fn thirty_members_find_each_other_and_see_changes_at_once() {
    let mut simulator = Simulator::new(1, 30);
    let formed = simulator.run_until(ms(2_000), Simulator::is_agreed);
    assert!(formed < ms(100), "{formed:?}");
    for member in [0, 7, 29] {
        simulator.publish(member, "changed");
        let spread = simulator.run_until(ms(1_000), Simulator::is_agreed);
        assert!(spread < ms(10), "{spread:?}");
    }
}

#[test]
fn changes_during_exchanges_are_not_delayed() {
    let mut simulator = formed(2, 5);
    for change in 0..3_000 {
        let member = simulator.random.random_range(0..5);
        simulator.publish(member, &change.to_string());
        if change % 10 == 0 {
            let spread = simulator.run_until(ms(1_000), Simulator::is_agreed);
            assert!(spread < ms(20), "{spread:?}");
        }
        let pause = simulator.random.random_range(0..3_000);
        simulator.run_for(Duration::from_micros(pause));
    }
}

#[test]
fn a_dead_member_is_found_and_its_restart_is_seen_at_once() {
    for seed in 0..8 {
        let mut simulator = formed(seed, 3);
        simulator.kill(1);
        let found =
            simulator.run_until(ms(20_000), |simulator| simulator.all_see(1, PeerState::Dead));
        assert!(found > ms(4_000) && found < ms(9_000), "{found:?}");
        simulator.start(1, "back");
        simulator.join(1, &[2]);
        let back = simulator.run_until(ms(1_000), Simulator::is_agreed);
        assert!(back < ms(20), "{back:?}");
    }
}

#[test]
fn a_quick_restart_is_no_death() {
    let mut simulator = formed(3, 5);
    simulator.start(4, "second life");
    simulator.join(4, &[1]);
    let seen = simulator.run_until(ms(1_000), Simulator::is_agreed);
    assert!(seen < ms(20), "{seen:?}");
    for _ in 0..200 {
        simulator.run_for(ms(100));
        assert!(simulator.all_see(4, PeerState::Alive));
    }
}

#[test]
fn a_member_whose_clock_went_back_is_alive_again() {
    let mut simulator = formed(4, 3);
    simulator.start_as(2, "from the past", MemberId { address: address(2).into(), generation: 5 });
    simulator.join(2, &[0, 1]);
    simulator.run_until(ms(1_000), Simulator::is_agreed);
    simulator.run_for(ms(30_000));
    assert!(simulator.is_agreed());
}

#[test]
fn loss_of_datagrams_kills_no_member() {
    for (seed, loss) in [(5, 0.3), (6, 0.6), (7, 1.0)] {
        let mut simulator = formed(seed, 5);
        simulator.loss = loss;
        for _ in 0..600 {
            simulator.run_for(ms(100));
            for (member, other) in [(0, 1), (3, 2), (4, 0)] {
                let (state, _, silent) = simulator.view(member, other).unwrap();
                assert_eq!(state, PeerState::Alive, "{loss}");
                assert!(silent < ms(20_000), "{loss} {silent:?}");
            }
        }
        simulator.publish(2, "with loss");
        simulator.run_until(ms(1_000), Simulator::is_agreed);
        simulator.kill(2);
        simulator.run_until(ms(20_000), |simulator| simulator.all_see(2, PeerState::Dead));
    }
}

#[test]
fn a_partition_heals() {
    for seed in 0..8 {
        let mut simulator = formed(seed, 5);
        simulator.apart = [0, 1].into();
        simulator.run_for(ms(1_000));
        simulator.publish(0, "small side");
        simulator.publish(4, "large side");
        simulator.run_for(ms(60_000));
        for (member, other) in [(0, 2), (1, 4), (3, 0), (4, 1)] {
            assert_eq!(simulator.view(member, other).unwrap().0, PeerState::Dead);
        }
        for (member, other) in [(0, 1), (2, 3), (4, 2)] {
            assert_eq!(simulator.view(member, other).unwrap().0, PeerState::Alive);
        }
        simulator.apart.clear();
        let healed = simulator.run_until(ms(20_000), Simulator::is_agreed);
        assert!(healed < ms(10_000), "{healed:?}");
        simulator.run_for(ms(30_000));
        assert!(simulator.is_agreed());
    }
}

#[test]
fn a_paused_member_takes_nobody_for_dead() {
    for seed in 0..8 {
        let count = 2 + usize::try_from(seed % 4).unwrap();
        let mut simulator = formed(seed, count);
        simulator.run_for(ms(seed * 130));
        simulator.pause(0);
        simulator.run_for(ms(60_000));
        assert!(simulator.all_see(0, PeerState::Dead));
        simulator.resume(0);
        for _ in 0..100 {
            for other in 1..count {
                let (state, _, silent) = simulator.view(0, other).unwrap();
                assert!(state.is_active() && silent < ms(10_000), "{state:?} {silent:?}");
            }
            simulator.run_for(ms(100));
        }
        assert!(simulator.is_agreed());
    }
}

#[test]
fn a_member_that_leaves_is_not_dead_and_is_forgotten_after_a_day() {
    let mut simulator = Simulator::new(9, 0);
    let minute = Duration::from_secs(60);
    simulator.timing =
        Timing { probe_interval: minute, probe_timeout: minute / 2, suspicion: minute };
    for member in 0..4 {
        simulator.start(member, "");
        simulator.join(member, &[0]);
    }
    simulator.run_until(ms(1_000), Simulator::is_agreed);
    simulator.leave(3);
    assert!(simulator.all_see(3, PeerState::Left));
    simulator.run_for(minute * 60 * 23);
    assert!(simulator.all_see(3, PeerState::Left));
    // A member that starts later learns it too, and forgets it at the same time.
    simulator.start(2, "");
    simulator.join(2, &[0]);
    simulator.run_for(minute);
    assert!(simulator.all_see(3, PeerState::Left));
    simulator.run_for(minute * 70);
    for member in 0..3 {
        assert_eq!(simulator.view(member, 3), None);
    }
}

#[test]
fn many_dead_members_leave_room_for_new_ones() {
    let mut simulator = formed(11, 3);
    for member in 3..80 {
        simulator.start(member, "short life");
        simulator.join(member, &[member % 3]);
        simulator.run_until(ms(1_000), Simulator::is_agreed);
        if member < 78 {
            simulator.kill(member);
        }
        simulator.run_for(ms(3_000));
    }
    simulator.run_for(ms(20_000));
    assert!(simulator.is_agreed());
    let changes = simulator.protocol(0).peers.changes;
    simulator.run_for(ms(20_000));
    assert_eq!(simulator.protocol(0).peers.changes, changes);
}

#[test]
fn two_members_with_one_address_cause_little_traffic() {
    let mut simulator = formed(10, 4);
    simulator.start_as(
        4,
        "copy",
        MemberId { address: address(1).into(), generation: u64::MAX / 2 },
    );
    simulator.join(4, &[0, 1]);
    simulator.run_for(ms(10_000));
    simulator.actions = 0;
    simulator.run_for(ms(60_000));
    assert!(simulator.actions < 60 * 5 * 20, "{}", simulator.actions);
}

/// One random fault, or the end of one.
fn disturb(simulator: &mut Simulator, member: usize) {
    match simulator.random.random_range(0..9) {
        0 | 1 => simulator.kill(member),
        2 if simulator.is_running(member) => simulator.pause(member),
        3 if simulator.is_running(member) => simulator.leave(member),
        4 => simulator.apart = [member, (member + 1) % 5].into(),
        5 => simulator.apart.clear(),
        6 => simulator.loss = simulator.random.random_range(0.0..1.0),
        7 if simulator.is_running(member) => simulator.publish(member, "changed"),
        _ => revive(simulator, member),
    }
}

fn revive(simulator: &mut Simulator, member: usize) {
    if simulator.is_paused(member) {
        simulator.resume(member);
    } else if !simulator.is_running(member) {
        simulator.start(member, "new life");
        simulator.join(member, &[0, 1, 2, 3, 4]);
    }
}

#[test]
fn members_agree_after_any_faults() {
    let effort: u64 =
        std::env::var("TEST_EFFORT").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    for seed in 0..effort * 10 {
        let mut simulator = formed(seed, 5);
        for _ in 0..30 {
            let member = simulator.random.random_range(0..5);
            disturb(&mut simulator, member);
            let pause = simulator.random.random_range(0..8_000);
            simulator.run_for(ms(pause));
        }
        simulator.apart.clear();
        simulator.loss = 0.1;
        (0..5).for_each(|member| revive(&mut simulator, member));
        simulator.run_until(ms(30_000), Simulator::is_agreed);
        simulator.run_for(ms(20_000));
        assert!(simulator.is_agreed(), "{seed}");
        assert_eq!(simulator.rejected, 0, "{seed}");
    }
}
