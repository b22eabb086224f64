//! Keys that a read must treat as absent.

use std::iter;
use std::ops::Range;

/// Intervals of keys that are neither returned nor counted. The default has none.
///
/// A read skips them in the index, so its time does not depend on their number of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HiddenKeys(&'static [Range<Vec<u8>>]);

impl HiddenKeys {
    /// Hides the keys of these intervals.
    ///
    /// # Panics
    ///
    /// Unless they are in order, with at least one key in each and between them.
    #[must_use]
    pub fn new(intervals: &'static [Range<Vec<u8>>]) -> Self {
        let bounds = intervals.iter().flat_map(|interval| [&interval.start, &interval.end]);
        assert!(bounds.is_sorted_by(|a, b| a < b), "hidden intervals are not in order");
        Self(intervals)
    }

    /// Whether no key is hidden.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Whether this key is hidden.
    #[must_use]
    pub fn contains(self, key: &[u8]) -> bool {
        self.0.iter().any(|hidden| hidden.start.as_slice() <= key && key < hidden.end.as_slice())
    }

    /// The visible parts of an interval, in order. Without an end, it reaches to the last key.
    ///
    /// With `[c, e)` hidden, `[a, z)` has the parts `[a, c)` and `[e, z)`, and `[c, d)` has none.
    pub fn visible_parts<'a>(
        self,
        from: &'a [u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        let starts = iter::once(from).chain(self.0.iter().map(move |hidden| from.max(&hidden.end)));
        let ends = self.0.iter().map(move |hidden| {
            let start = hidden.start.as_slice();
            Some(end.map_or(start, |end| end.min(start)))
        });
        starts.zip(ends.chain([end])).filter(|(from, end)| end.is_none_or(|end| *from < end))
    }
}
