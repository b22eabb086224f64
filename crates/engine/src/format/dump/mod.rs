//! Dumps: the whole store at one revision, as bytes. Layout in `docs/internals/store-format.md`,
//! section 4.
//!
//! Checkpoints, snapshots, restores and the seeding of a standby use this format. [`DumpEncoder`]
//! and [`DumpDecoder`] convert between items and bytes. They use neither files nor the state.

mod aligned_buffer;
mod block;
mod decoder;
mod encoder;
mod item;
mod order;
#[cfg(test)]
mod tests;

pub use self::decoder::{DumpDecoder, DumpError};
pub use self::encoder::{DumpEncoder, DumpOrigin};

pub(crate) use self::aligned_buffer::AlignedBuffer;
pub(crate) use self::decoder::SharedRecords;
pub(crate) use self::encoder::PREFACE_BYTES;
pub(crate) use self::item::MakeRecord;
pub(crate) use self::order::ItemOrder;

#[cfg(test)]
pub(crate) use self::tests::sample;
