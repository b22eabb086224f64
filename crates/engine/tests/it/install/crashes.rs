//! Disk faults at every point of an installation.

use super::*;

/// Runs an installation with a fault at each of its calls, and checks the result.
fn crash_everywhere(mode: InstallMode, open: fn(&Faulty) -> Engine, bytes: &[u8]) {
    let prepared = |seed: u64| {
        let disk = Faulty::new(seed);
        let engine = durable(&disk);
        with_a_past(&engine);
        engine.close();
        disk
    };
    let disk = prepared(3);
    let engine = open(&disk);
    let (old, first_call) = (hash(&engine), disk.calls());
    install(&engine, mode, bytes).unwrap();
    let (new, calls) = (hash(&engine), disk.calls() - first_call);
    drop(engine);
    let (mut kept, mut replaced) = (0, 0);
    for call in 1..=calls {
        for fault in [Fault::Halt, Fault::Fail(Errno::Io), Fault::Short(Errno::NoSpace)] {
            let disk = prepared(3);
            let engine = open(&disk);
            disk.inject(disk.calls() + call, fault);
            let result = install(&engine, mode, bytes);
            for crash in [Crash::Process, Crash::PowerLost, Crash::PowerTorn] {
                let found = disk.crash(crash);
                let reopened = open(&found);
                let now = hash(&reopened);
                assert!(now == old || now == new, "{fault:?} at {call}: {now:?}");
                match &result {
                    Ok(_) => assert_eq!(now, new, "{fault:?} at {call}"),
                    Err(InstallError::Rejected(Error::Latched { .. })) => {}
                    Err(_) if fault == Fault::Halt => {}
                    Err(error) => assert_eq!(now, old, "{fault:?} at {call}: {error}"),
                }
                kept += u32::from(now == old);
                replaced += u32::from(now == new);
                reopened.close();
                assert_eq!(hash(&open(&found.crash(crash))), now, "the result was not durable");
            }
            engine.close();
        }
    }
    assert!(kept > 20 && replaced > 20, "{kept} {replaced}");
}

#[test]
fn a_crash_at_any_call_leaves_the_old_state_or_the_restored_one() {
    let bytes = with_a_past(&engine());
    crash_everywhere(InstallMode::Restore, durable, &bytes);
}

#[test]
fn a_crash_at_any_call_leaves_the_old_state_or_the_seeded_one() {
    let primary = durable(&Faulty::new(9));
    for round in 0..3 {
        put(&primary, "seed", &round.to_string());
    }
    crash_everywhere(InstallMode::Reseed, standby, &dump(&primary, true));
}

#[test]
fn a_crash_while_a_long_dump_is_written_leaves_the_old_state_or_the_restored_one() {
    const KEYS: usize = 16;
    let source = engine();
    for key in 0..KEYS {
        put(&source, &format!("key-{key}"), &"v".repeat(1 << 20));
    }
    let bytes = dump(&source, false);
    let prepared = || {
        let disk = Faulty::new(7);
        let engine = durable(&disk);
        put(&engine, "old", "");
        (disk, engine)
    };
    let push = |engine: &Engine| {
        let mut installer = engine.installer(InstallMode::Restore)?;
        installer.push(&bytes)?;
        installer.commit()
    };
    let (disk, engine) = prepared();
    let first_call = disk.calls();
    push(&engine).unwrap();
    let calls = disk.calls() - first_call;
    assert!(calls > 30, "{calls} calls: the file was not synced during the writes");
    let mut kept = 0;
    for (call, fault) in (1..=calls)
        .step_by(5)
        .zip([Fault::Halt, Fault::Fail(Errno::Io), Fault::Short(Errno::NoSpace)].iter().cycle())
    {
        let (disk, engine) = prepared();
        disk.inject(disk.calls() + call, *fault);
        let result = push(&engine);
        let found = names(&durable(&disk.crash(Crash::PowerTorn)));
        match result {
            Ok(_) => assert_eq!(found.len(), KEYS, "{fault:?} at {call}"),
            Err(InstallError::Rejected(Error::Latched { .. })) => {}
            Err(_) if *fault == Fault::Halt => assert!(found == ["old"] || found.len() == KEYS),
            Err(_) => assert_eq!(found, ["old"], "{fault:?} at {call}"),
        }
        kept += u32::from(found == ["old"]);
    }
    assert!(kept > 2, "{kept}");
}

#[test]
fn damage_of_a_restored_dump_is_reported_and_no_older_state_is_loaded() {
    let disk = Faulty::new(1);
    let engine = durable(&disk);
    let bytes = with_a_past(&engine);
    let installed = restore(&engine, &bytes);
    put(&engine, "after", "");
    engine.close();
    let path = PathBuf::from(format!("/store/data/{:020}.checkpoint", installed.sequence));
    assert!(disk.flip_bit(&path, 8 * 300));
    let rejected = Engine::open(options(&disk)).err().unwrap();
    let OpenError::Corrupt { path: named, .. } = rejected else { panic!("{rejected}") };
    assert_eq!(named, path);
}

#[test]
fn a_disk_without_room_rejects_the_restore_and_the_store_goes_on() {
    let disk = Faulty::new(1);
    let engine = durable(&disk);
    let bytes = with_a_past(&engine);
    disk.set_capacity(disk.files().iter().map(|(_, bytes)| bytes).sum());
    let error = install(&engine, InstallMode::Restore, &bytes).unwrap_err();
    assert!(matches!(error, InstallError::Io(_)), "{error}");
    disk.set_capacity(u64::MAX);
    put(&engine, "still", "writing");
    restore(&engine, &bytes);
}

/// Panics in the writer after it is armed.
struct Trap {
    clock: ManualClock,
    armed: AtomicBool,
    responded: Arc<AtomicBool>,
}

/// The panic's payload. The writer latches the store after dropping it.
struct SlowPayload(Arc<AtomicBool>);

impl Drop for SlowPayload {
    /// Gives a waiting caller time to receive a wrong response.
    fn drop(&mut self) {
        for _ in 0..300 {
            if self.0.load(Ordering::SeqCst) {
                return;
            }
            thread::park_timeout(Duration::from_millis(1));
        }
    }
}

impl Clock for Trap {
    fn monotonic(&self) -> Duration {
        let writer = thread::current().name() == Some("decube-writer");
        if writer && self.armed.load(Ordering::SeqCst) {
            std::panic::panic_any(SlowPayload(Arc::clone(&self.responded)));
        }
        self.clock.monotonic()
    }

    fn wall(&self) -> Duration {
        self.clock.wall()
    }
}

#[test]
fn a_panic_of_the_writer_during_an_installation_is_reported_as_latched() {
    let responded = Arc::<AtomicBool>::default();
    let (clock, armed) = (ManualClock::new(), AtomicBool::new(false));
    let trap = Arc::new(Trap { clock, armed, responded: Arc::clone(&responded) });
    let options = Options { clock: Arc::clone(&trap) as _, ..Options::new(Storage::Memory) };
    let engine = Engine::open(options).unwrap();
    let bytes = with_a_past(&engine);
    trap.armed.store(true, Ordering::SeqCst);
    let rejected = install(&engine, InstallMode::Restore, &bytes);
    responded.store(true, Ordering::SeqCst);
    let Err(InstallError::Rejected(Error::Latched { reason })) = rejected else {
        panic!("got {rejected:?}");
    };
    assert!(reason.contains("the writer panicked"), "{reason}");
}
