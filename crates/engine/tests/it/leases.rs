//! Leases: granting, renewing, expiring, and deleting their keys.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use decube_engine::vfs::Faulty;
use decube_engine::{
    Command, Engine, Error, LeaseId, LogLocation, Mailbox, ManualClock, Options, Outcome,
    PutRequest, Revision, Storage,
};

use crate::support::{Collector, delete, get, put, put_request, wait_until};

fn engine() -> (Engine, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::new());
    let mut options = Options::new(Storage::Memory);
    options.clock = Arc::clone(&clock) as _;
    (Engine::open(options).expect("a memory store opens"), clock)
}

fn grant(engine: &Engine, id: i64, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
    match engine.execute(Command::LeaseGrant { id: LeaseId(id), ttl_s })? {
        Outcome::LeaseGrant { id, ttl_s, .. } => Ok((id, ttl_s)),
        other => panic!("a grant was answered by {other:?}"),
    }
}

fn keep_alive(engine: &Engine, id: i64) -> i64 {
    match engine.execute(Command::LeaseKeepAlive { id: LeaseId(id) }) {
        Ok(Outcome::LeaseKeepAlive { ttl_s, .. }) => ttl_s,
        other => panic!("a keep-alive was answered by {other:?}"),
    }
}

fn put_leased(engine: &Engine, key: &str, lease: i64) {
    let request = PutRequest { lease: LeaseId(lease), ..put_request(key, "x") };
    engine.execute(Command::Put(request)).expect("a put with a lease");
}

fn lease_keys(engine: &Engine, id: i64) -> Vec<String> {
    let keys = engine.lease_status(LeaseId(id), true).expect("a live lease").keys;
    keys.iter().map(|key| String::from_utf8_lossy(key).into()).collect()
}

/// Waits until the writer has executed the lease thread's expiry.
fn wait_until_gone(engine: &Engine, id: i64) {
    wait_until(|| engine.lease_status(LeaseId(id), false).is_err());
}

#[test]
fn a_grant_raises_short_ttls_and_rejects_long_ones_before_duplicates() {
    let (engine, _) = engine();
    assert_eq!(grant(&engine, 7, -5).unwrap(), (LeaseId(7), 2));
    assert_eq!(grant(&engine, -7, 60).unwrap(), (LeaseId(-7), 60));
    assert!(matches!(grant(&engine, 7, 9_000_000_001), Err(Error::LeaseTtlTooLarge)));
    assert!(matches!(grant(&engine, 7, 60), Err(Error::LeaseExists { id: LeaseId(7) })));
    let (chosen, _) = grant(&engine, 0, 60).unwrap();
    assert!(chosen.0 > 0);
    assert_eq!(engine.leases(), [LeaseId(-7), LeaseId(7), chosen]);
    assert_eq!(engine.revision(), Revision(1));
}

#[test]
fn keys_move_with_their_last_put() {
    let (engine, _) = engine();
    grant(&engine, 1, 60).unwrap();
    grant(&engine, 2, 60).unwrap();
    put_leased(&engine, "a", 1);
    put_leased(&engine, "b", 1);
    put_leased(&engine, "c", 1);
    assert_eq!(lease_keys(&engine, 1), ["a", "b", "c"]);
    put_leased(&engine, "a", 2);
    put(&engine, "b", "detached");
    delete(&engine, "c");
    assert_eq!(lease_keys(&engine, 1), [""; 0]);
    assert_eq!(lease_keys(&engine, 2), ["a"]);
}

#[test]
fn a_revoke_deletes_its_keys_in_one_revision() {
    let (engine, _) = engine();
    grant(&engine, 1, 60).unwrap();
    put_leased(&engine, "b", 1);
    put_leased(&engine, "a", 1);
    let Ok(Outcome::LeaseRevoke { revision }) =
        engine.execute(Command::LeaseRevoke { id: LeaseId(1) })
    else {
        panic!()
    };
    assert_eq!((revision, engine.revision()), (Revision(4), Revision(4)));
    assert!(get(&engine, "a", 0).is_none() && get(&engine, "b", 0).is_none());
    let again = engine.execute(Command::LeaseRevoke { id: LeaseId(1) });
    assert!(matches!(again, Err(Error::LeaseNotFound)));
    grant(&engine, 2, 60).unwrap();
    engine.execute(Command::LeaseRevoke { id: LeaseId(2) }).unwrap();
    assert_eq!(engine.revision(), Revision(4), "a lease without keys does not raise the revision");
}

#[test]
fn an_identity_can_be_granted_again_right_after_it_was_revoked() {
    let (engine, _) = engine();
    grant(&engine, 1, 60).unwrap();
    put_leased(&engine, "a", 1);
    let collector = Arc::new(Collector::default());
    let mailbox = Arc::clone(&collector) as Arc<dyn Mailbox>;
    let submit = |ticket, command| engine.submit(command, &mailbox, ticket).unwrap();
    collector.hold();
    submit(0, Command::Put(put_request("b", "")));
    while engine.revision() < Revision(3) {
        std::thread::yield_now(); // The writer has published and hangs in the delivery.
    }
    submit(1, Command::LeaseRevoke { id: LeaseId(1) });
    submit(2, Command::LeaseGrant { id: LeaseId(1), ttl_s: 30 });
    submit(3, Command::Put(PutRequest { lease: LeaseId(1), ..put_request("c", "") }));
    collector.release();
    engine.close();
    for response in collector.responses() {
        assert!(response.result.is_ok(), "{response:?}");
    }
}

#[test]
fn a_lease_runs_out_and_takes_its_keys_along() {
    let (engine, clock) = engine();
    grant(&engine, 1, 10).unwrap();
    grant(&engine, 2, 60).unwrap();
    put_leased(&engine, "b", 1);
    put_leased(&engine, "a", 1);
    put_leased(&engine, "c", 2);
    clock.advance(Duration::from_millis(9_500));
    assert_eq!(engine.lease_status(LeaseId(1), false).unwrap().remaining_ttl_s, 0);
    clock.advance(Duration::from_millis(500));
    wait_until_gone(&engine, 1);
    assert_eq!(engine.revision(), Revision(5));
    assert!(get(&engine, "a", 0).is_none() && get(&engine, "b", 0).is_none());
    assert_eq!(lease_keys(&engine, 2), ["c"]);
}

#[test]
fn a_renewed_lease_lives_on_and_a_dead_one_is_not_renewed() {
    let (engine, clock) = engine();
    grant(&engine, 1, 10).unwrap();
    for _ in 0..5 {
        clock.advance(Duration::from_secs(9));
        assert_eq!(keep_alive(&engine, 1), 10);
    }
    assert_eq!(engine.lease_status(LeaseId(1), false).unwrap().remaining_ttl_s, 10);
    clock.advance(Duration::from_secs(10));
    assert_eq!(keep_alive(&engine, 1), 0);
    wait_until_gone(&engine, 1);
    assert_eq!(keep_alive(&engine, 1), 0);
}

#[test]
fn a_wall_clock_that_jumps_ends_no_lease() {
    let (engine, clock) = engine();
    grant(&engine, 1, 10).unwrap();
    clock.jump_wall(Duration::from_secs(1_000_000));
    clock.advance(Duration::from_secs(5));
    assert_eq!(engine.lease_status(LeaseId(1), false).unwrap().remaining_ttl_s, 5);
}

#[test]
fn thousands_of_leases_run_out_together() {
    let (engine, clock) = engine();
    for id in 1..=3_000 {
        grant(&engine, id, 10).unwrap();
        put_leased(&engine, &format!("k{id}"), id);
    }
    clock.advance(Duration::from_secs(10));
    for id in 1..=3_000 {
        wait_until_gone(&engine, id);
    }
    assert_eq!((engine.status().keys, engine.status().leases), (0, 0));
    assert_eq!(engine.revision(), Revision(1 + 2 * 3_000));
}

/// The time in which the store was closed used to count, by the wall clock: a lease could end before
/// its client reached the store again.
#[test]
fn a_restart_gives_every_lease_its_full_ttl_whatever_the_wall_clock_says() {
    let disk = Faulty::new(1);
    let open = |clock: &Arc<ManualClock>, leases_wait| {
        let dir = PathBuf::from("/store");
        let vfs = Arc::new(disk.clone());
        let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs };
        let mut options = Options::new(Storage::Log(location));
        options.clock = Arc::clone(clock) as _;
        options.segment_bytes = 64 << 10;
        options.leases_wait = leases_wait;
        Engine::open(options).unwrap()
    };
    let left = |engine: &Engine| engine.lease_status(LeaseId(1), false).unwrap().remaining_ttl_s;
    let clock = Arc::new(ManualClock::new());
    clock.jump_wall(Duration::from_secs(1_000));
    let engine = open(&clock, false);
    grant(&engine, 1, 100).unwrap();
    clock.advance(Duration::from_secs(99));
    engine.close();

    clock.jump_wall(Duration::from_secs(7_200));
    let engine = open(&clock, false);
    assert_eq!(left(&engine), 100, "after two hours by the wall clock");
    clock.advance(Duration::from_secs(99));
    engine.close();

    let set_back = Arc::new(ManualClock::new());
    let engine = open(&set_back, true);
    set_back.advance(Duration::from_secs(1_000));
    assert_eq!(left(&engine), 100, "clients cannot renew it yet");
    assert_eq!(keep_alive(&engine, 1), 100);
    engine.start_leases();
    set_back.advance(Duration::from_secs(99));
    assert_eq!(left(&engine), 1);
    set_back.advance(Duration::from_secs(1));
    wait_until_gone(&engine, 1);
}

#[test]
fn the_end_of_a_lease_takes_the_same_room_in_the_log_however_many_keys_it_has() {
    let disk = Faulty::new(1);
    let dir = PathBuf::from("/store");
    let open = |disk: &Faulty| {
        let vfs = Arc::new(disk.clone());
        let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir.clone(), vfs };
        let mut options = Options::new(Storage::Log(location));
        options.segment_bytes = 1 << 16;
        Engine::open(options).expect("nothing is damaged")
    };
    let engine = open(&disk);
    let id = LeaseId(7);
    engine.execute(Command::LeaseGrant { id, ttl_s: 100 }).expect("a lease");
    for key in 0..300 {
        let mut leased = put_request(&format!("a rather long name of key {key}"), "");
        leased.lease = id;
        engine.execute(Command::Put(leased)).expect("a put");
    }
    let before = engine.status();
    engine.execute(Command::LeaseRevoke { id }).expect("the end of the lease");
    let after = engine.status();
    assert!(after.log_bytes - before.log_bytes < 100);
    assert_eq!((after.keys, after.revision.0), (0, before.revision.0 + 1));
    let hash = engine.hash_kv(Revision(0)).expect("a hash");
    engine.close();
    let engine = open(&disk);
    assert_eq!(engine.hash_kv(Revision(0)).expect("a hash"), hash);
}
