//! Errors of reading a file.

use std::io;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Neither meta page is valid.
    #[error("it is not a bbolt database")]
    Foreign,
    /// The file is shorter than its meta page says.
    #[error("it is truncated: it has {found} of {expected} bytes")]
    Truncated {
        /// The length of the file.
        found: u64,
        /// The length by the meta page.
        expected: u64,
    },
    /// A page contradicts the format.
    #[error("page {page} is damaged: {reason}")]
    Damaged {
        /// The number of the page.
        page: u64,
        /// A description of the damage.
        reason: &'static str,
    },
}
