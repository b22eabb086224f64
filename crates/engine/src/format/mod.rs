//! The bytes of the store's files: encoding and decoding, without IO.
//!
//! The modules follow the sections of `docs/internals/store-format.md`: [`header`] is section 2,
//! [`frame`] and [`entry`] section 3, [`dump`] section 4 and [`role`] section 8. [`copied_frame`]
//! decodes frames that another member sends, [`auth`] is section 9.

pub(crate) mod auth;
pub(crate) mod copied_frame;
pub(crate) mod dump;
pub(crate) mod entry;
pub(crate) mod frame;
pub(crate) mod header;
pub(crate) mod role;
mod store_ids;
#[cfg(test)]
mod tests;

pub use self::copied_frame::{BadFrame, CopiedFrame, FrameReader};
pub use self::frame::Stamp;
pub use self::header::FORMAT_VERSION;
pub use self::store_ids::StoreIds;

pub(crate) use self::header::{
    BadHeader, FileHeader, FileKind, HEADER_BYTES, VERSION_WITH_AUTH, VERSION_WITH_POINTERS,
    VERSION_WITHOUT_AUTH, nanoseconds,
};
pub(crate) use self::store_ids::random_salt;

/// The maximum length of an entry's encoded records. Check a command against it before evaluating
/// it, because [`crate::log::Log::append`] rejects a larger one with
/// [`crate::Error::RequestTooLarge`].
pub const ENTRY_BYTES_MAX: usize = 256 << 20;
