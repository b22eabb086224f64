//! The mechanical work on Kubernetes objects: conversions, and walks over all their values.

mod codec;
mod field_diff;
mod json_values;
mod list_items;
mod normalizer;

use pyo3::prelude::*;

pub(crate) use self::codec::PyKubernetesCodec;
pub(crate) use self::field_diff::diff_fields;
pub(crate) use self::json_values::{deep_copy, is_same_json, with_sorted_keys};
pub(crate) use self::list_items::join_list_items;
pub(crate) use self::normalizer::PyNormalizer;

/// About a millisecond of work.
const VALUES_PER_TURN: u32 = 2048;

/// Lets the event loop run while a worker thread walks a large object, as Python code would.
#[derive(Default)]
struct GilSharing {
    values: u32,
}

impl GilSharing {
    fn count_value(&mut self, py: Python<'_>) {
        self.values = (self.values + 1) % VALUES_PER_TURN;
        if self.values == 0 {
            py.detach(|| ());
        }
    }
}
