//! Flipping single bits in the store's files. The store must either refuse to open and name the
//! file, or return exactly the acknowledged data.

use std::path::Path;

use decube_engine::OpenError;
use decube_engine::vfs::{Crash, Faulty};

use crate::crash::script::History;
use crate::crash::tape::{self, Tape};

/// A disk with several segments and two checkpoints, and their history.
fn disk(seed: u64, close: bool) -> (Faulty, History) {
    let disk = Faulty::new(seed);
    let mut history = History::new();
    for round in 0..3 {
        let log = history.recover(&disk).unwrap();
        history.run(log, 12, seed + round).unwrap();
    }
    let mut log = history.recover(&disk).unwrap();
    for sequence in history.acknowledged + 1..=history.acknowledged + 5 {
        history.written.push(tape::entry(sequence, 115 + sequence * 11));
        log.append(history.written.last().unwrap(), std::time::Duration::ZERO).unwrap();
        history.acknowledged = log.commit().unwrap();
    }
    if close {
        log.close().unwrap();
    }
    (disk.crash(Crash::PowerLost), history)
}

/// Flips bits throughout the files, one at a time.
fn flip_everywhere(close: bool, flips_per_file: u64) {
    let (disk, history) = disk(40, close);
    let files = disk.files();
    let precious = [".log", ".checkpoint", "identity"];
    for suffix in precious {
        let mut rejected = 0;
        let named = files.iter().filter(|(path, _)| path.to_str().unwrap().ends_with(suffix));
        for (path, bytes) in named {
            // An odd step reaches every bit position of a byte.
            let stride = usize::try_from((bytes * 8 / flips_per_file) | 1).unwrap();
            for bit in (0..bytes * 8).step_by(stride) {
                let damaged = disk.crash(Crash::PowerLost);
                assert!(damaged.flip_bit(path, bit));
                rejected += u32::from(!check(&damaged, &history, path, bit));
            }
        }
        assert!(rejected > 0, "no damage of a {suffix} was detected");
    }
}

/// Opens a damaged store. Returns true if it has all data, and false if it rejects correctly.
fn check(damaged: &Faulty, history: &History, path: &Path, bit: u64) -> bool {
    let context = format!("bit {bit} of {}", path.display());
    match Tape::open(damaged) {
        Ok((log, tape)) => {
            let found =
                tape.prefix_of(&history.written).unwrap_or_else(|e| panic!("{context}: {e}"));
            assert_eq!(found, history.acknowledged, "{context}: {:?}", log.recovered());
            true
        }
        Err(OpenError::Corrupt { path: named, offset, .. }) => {
            assert_eq!(named, *path, "{context}");
            assert!(offset <= bit / 8, "{context} was reported as byte {offset}");
            false
        }
        Err(error) => panic!("{context}: {error:?}"),
    }
}

#[test]
fn a_bit_flipped_after_a_clean_close_is_never_served() {
    flip_everywhere(true, 300);
}

#[test]
fn a_bit_flipped_after_a_loss_of_power_is_never_served() {
    flip_everywhere(false, 290);
}

#[test]
fn a_damaged_checkpoint_is_set_aside_when_the_older_one_and_the_log_reach_as_far() {
    let disk = Faulty::new(40);
    let mut history = History::new();
    let (mut options, location) = tape::options(&disk);
    options.log_retention_bytes = u64::MAX;
    options.log_retention = std::time::Duration::MAX;
    let (log, _) = Tape::open_with(&options, &location).unwrap();
    history.run(log, 40, 7).unwrap();
    let files = disk.files();
    let checkpoints: Vec<_> =
        files.iter().filter(|(path, _)| path.to_str().unwrap().ends_with(".checkpoint")).collect();
    let [_, (newest, bytes)] = checkpoints[..] else { panic!("{checkpoints:?}") };
    assert!(disk.flip_bit(newest, bytes * 4));
    let (log, tape) = Tape::open(&disk).unwrap();
    history.accept(&log, &tape).unwrap();
    let [(aside, reason)] = &log.recovered().damaged_checkpoints[..] else {
        panic!("{:?}", log.recovered());
    };
    assert_eq!(aside.to_str().unwrap(), format!("{}.damaged", newest.display()));
    assert!(reason.contains("is damaged at byte"), "{reason}");
    drop(log);
    let (log, _) = Tape::open(&disk).unwrap();
    assert_eq!(log.recovered().damaged_checkpoints, []);
}
