//! Removing value files, and copying what is left in mostly unused ones.
//!
//! This runs after each checkpoint, which has counted the used bytes of every file. A file is
//! removed when neither a kept checkpoint nor anything in memory refers to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Usage;
use super::directory::ValueFile;
use super::output::{HEAD_BYTES, Output};
use crate::entry::DumpItem;
use crate::error::{Error, IoFailure, Named};
use crate::log::{Maintenance, Throttle, Window};
use crate::record::{IndexRecord, ValuePointer};
use crate::store::Core;
use crate::types::Revision;
use crate::wire;

/// Messages that are looked up or moved before the writer may take the lock.
const SLICE_MESSAGES: usize = 128;

/// A slice also ends with the message that reaches this size.
const SLICE_BYTES: u64 = 1 << 20;

/// The files that each kept checkpoint needs, by the sequence number of the checkpoint.
#[derive(Debug, Default)]
pub(crate) struct References(BTreeMap<u64, Usage>);

impl References {
    pub(crate) fn insert(&mut self, checkpoint: u64, usage: Usage) {
        self.0.insert(checkpoint, usage);
    }

    /// Reads the kept checkpoints that recovery has not loaded. Otherwise no file could be removed
    /// until they expire, although each start replays the log into a new one.
    pub(crate) fn read_unknown(&mut self, core: &Core, maintenance: &Maintenance) {
        for checkpoint in maintenance.checkpoints() {
            if self.0.contains_key(&checkpoint) {
                continue;
            }
            let mut usage = Usage::default();
            let read = maintenance.read_if_it_has_pointers(checkpoint, &mut |item| {
                if let DumpItem::Record(record) = &item {
                    usage.add(record);
                }
                core.check_open().map_err(|closed| closed.to_string())
            });
            if read.is_ok() {
                self.insert(checkpoint, usage);
            }
        }
    }

    /// Copies what is used in mostly unused files, and removes unused ones. `checkpoints` are the
    /// kept ones. When the last one began, the files from `unfinished` on were incomplete.
    pub(crate) fn reclaim(
        &mut self,
        core: &Core,
        checkpoints: &[u64],
        unfinished: u32,
    ) -> Result<(), IoFailure> {
        let mut moved = Ok(());
        // An open dump may need versions that the checkpoint does not have.
        if let Some(usage) = checkpoints.last().and_then(|last| self.0.get(last))
            && core.pins.len() == 0
        {
            let files = core.state.read().values.files();
            for file in files.iter().filter(|file| file.number < unfinished) {
                let used = usage.0.get(&file.number).copied().unwrap_or_default();
                if used.bytes < file.bytes()? / 2 {
                    // A damaged file stays, and the others are still moved.
                    moved = moved.and(move_out(core, file, used.end));
                }
            }
        }
        self.remove_unused(core, checkpoints).and(moved)
    }

    /// Removes the files that neither a kept checkpoint nor anything in memory needs.
    pub(crate) fn remove_unused(
        &mut self,
        core: &Core,
        checkpoints: &[u64],
    ) -> Result<(), IoFailure> {
        let directory = core.state.read().values.directory.clone();
        self.0.retain(|checkpoint, _| checkpoints.contains(checkpoint));
        // An unreadable checkpoint may need any file.
        let are_known = checkpoints.iter().all(|checkpoint| self.0.contains_key(checkpoint));
        let Some(directory) = directory.filter(|_| are_known) else { return Ok(()) };
        directory.remove_unused(|number| self.0.values().any(|usage| usage.0.contains_key(&number)))
    }
}

/// A message in a file, and which version it is.
struct StoredMessage {
    order: (Revision, u32),
    pointer: ValuePointer,
    message: Vec<u8>,
}

/// Copies the messages that the state uses to a new file. All are before `end`. Afterwards nothing
/// refers to the old file. Stops when the store closes.
fn move_out(core: &Core, file: &Arc<ValueFile>, end: u64) -> Result<(), IoFailure> {
    let generation = core.state.read().generation;
    let throttle = Throttle::On(Arc::clone(&core.clock));
    let Some(mut output) = core.state.read().values.other_output() else { return Ok(()) };
    let mut window = Window::new(file.content());
    let mut offset = 0;
    while offset < end {
        if core.check_open().is_err() {
            return Ok(());
        }
        let begun = throttle.begin();
        let mut slice = Vec::new();
        let slice_end = end.min(offset + SLICE_BYTES);
        while slice.len() < SLICE_MESSAGES && offset < slice_end {
            let found = read_message(&mut window, file, offset)?;
            offset = u64::from(found.pointer.offset) + u64::from(found.pointer.length);
            slice.push(found);
        }
        if !move_slice(core, generation, &mut output, slice)? {
            return Ok(());
        }
        throttle.rest(begun);
    }
    // Reads in several slices may have seen the old pointers.
    let _pin = core.pin.write();
    let mut state = core.state.write();
    if state.generation == generation {
        state.values.forget(file.number);
    }
    Ok(())
}

fn read_message(
    window: &mut Window<'_>,
    file: &ValueFile,
    offset: u64,
) -> Result<StoredMessage, IoFailure> {
    let damaged = || std::io::Error::other(format!("the message at byte {offset} is damaged"));
    let head = window.at(offset, HEAD_BYTES).named("read", file.path())?;
    let numbers = head.as_chunks::<4>().0;
    let &[sub_revision, length, checksum] = numbers else {
        return Err(damaged()).named("read", file.path());
    };
    let [sub_revision, length, checksum] = [sub_revision, length, checksum].map(u32::from_le_bytes);
    let at = offset + HEAD_BYTES as u64;
    let message = window.at(at, length as usize).named("read", file.path())?.to_vec();
    let pointer = ValuePointer {
        file: file.number,
        offset: u32::try_from(at).unwrap_or(u32::MAX),
        length,
        checksum,
    };
    if message.len() != length as usize || crc32c::crc32c(&message) != checksum {
        return Err(damaged()).named("read", file.path());
    }
    let mut rest = &*message;
    wire::take_bytes(&mut rest, 1);
    wire::take_varint(&mut rest, 2);
    let revision = Revision(wire::take_varint(&mut rest, 3));
    Ok(StoredMessage { order: (revision, sub_revision), pointer, message })
}

/// Copies the used messages of a slice. Returns false if the state was replaced.
fn move_slice(
    core: &Core,
    generation: u64,
    output: &mut Output,
    mut slice: Vec<StoredMessage>,
) -> Result<bool, IoFailure> {
    let files = {
        let state = core.state.read();
        if state.generation != generation {
            return Ok(false);
        }
        slice.retain(|found| {
            let indexed = state.version(key_of(&found.message), found.order);
            indexed.and_then(IndexRecord::pointer) == Some(found.pointer)
        });
        state.values.files()
    };
    if slice.is_empty() {
        return Ok(true);
    }
    let append = |found: &StoredMessage| output.append(found.order.1, &found.message);
    let pointers: Vec<ValuePointer> = slice.iter().map(append).collect();
    let created = output.take(files).write()?;
    let mut state = core.state.write();
    if state.generation != generation {
        return Ok(false);
    }
    state.values.add(created);
    state.change(|state| {
        for (found, pointer) in slice.iter().zip(pointers) {
            state.move_value(key_of(&found.message), found.order, found.pointer, pointer);
        }
    });
    Ok(true)
}

fn key_of(message: &[u8]) -> &[u8] {
    wire::take_bytes(&mut &*message, 1)
}

/// Makes all values durable, before a checkpoint refers to them. After a failure the operating
/// system may have lost some, which are still in the log. So the store stops.
pub(crate) fn sync(core: &Core) -> Result<(), IoFailure> {
    let (files, directory) = {
        let state = core.state.read();
        (state.values.files(), state.values.directory.clone())
    };
    let Some(directory) = directory else { return Ok(()) };
    let synced = files.iter().try_for_each(|file| file.sync()).and_then(|()| directory.sync());
    synced.inspect_err(|failure| {
        core.queue.reject(Error::Latched { reason: failure.reason() });
    })
}
