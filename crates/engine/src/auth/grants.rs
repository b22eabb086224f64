//! The merged permissions of one user: intervals of keys to read, and to write.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{Access, Auth, User};
use crate::types::KeyRange;

/// The end of an interval, exclusive. An empty one is above every key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct End(Bytes);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    from: Bytes,
    end: End,
}

/// The merged permissions of all roles of a user.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// In order, with a gap after each.
    read: Vec<Interval>,
    write: Vec<Interval>,
}

impl Grants {
    pub(super) fn of(auth: &Auth, user: &User) -> Self {
        let mut grants = Self::default();
        let roles = user.roles.iter().filter_map(|name| auth.role(name));
        for permission in roles.flat_map(|role| &role.permissions) {
            let interval = Interval::of(&permission.range);
            if permission.access != Access::Write {
                grants.read.push(interval.clone());
            }
            if permission.access != Access::Read {
                grants.write.push(interval);
            }
        }
        Self { read: merged(grants.read), write: merged(grants.write) }
    }

    /// Whether the intervals together contain the whole range.
    pub(super) fn permit(&self, access: Access, range: &KeyRange) -> bool {
        let requested = Interval::of(range);
        match access {
            Access::Read => covers(&self.read, &requested),
            Access::Write => covers(&self.write, &requested),
            Access::ReadWrite => covers(&self.read, &requested) && covers(&self.write, &requested),
        }
    }

    /// The first key from `key` on that may not be written, if there is one.
    pub(super) fn first_unwritable(&self, key: &Bytes) -> Option<Bytes> {
        let Some(interval) = containing(&self.write, key) else { return Some(key.clone()) };
        Some(interval.end.0.clone()).filter(|end| !end.is_empty())
    }
}

/// Sorts intervals, and joins those that overlap or touch.
fn merged(mut intervals: Vec<Interval>) -> Vec<Interval> {
    intervals.sort_unstable();
    intervals.dedup_by(|next, kept| {
        let touches = !kept.end.is_before(&next.from);
        if touches && next.end > kept.end {
            kept.end = next.end.clone();
        }
        touches
    });
    intervals
}

fn containing<'a>(granted: &'a [Interval], key: &Bytes) -> Option<&'a Interval> {
    let after = granted.partition_point(|interval| interval.from <= *key);
    granted.get(after.checked_sub(1)?).filter(|interval| interval.end.is_after(key))
}

/// An interval that ends before it begins is covered if its first key is, as in etcd.
fn covers(granted: &[Interval], requested: &Interval) -> bool {
    containing(granted, &requested.from).is_some_and(|interval| interval.end >= requested.end)
}

impl Interval {
    fn of(range: &KeyRange) -> Self {
        let end = match range.end.as_ref() {
            [] => Bytes::from([range.key.as_ref(), b"\0"].concat()),
            b"\0" => Bytes::new(),
            _ => range.end.clone(),
        };
        Self { from: range.key.clone(), end: End(end) }
    }
}

impl End {
    fn is_after(&self, key: &Bytes) -> bool {
        self.0.is_empty() || self.0 > *key
    }

    fn is_before(&self, key: &Bytes) -> bool {
        !self.0.is_empty() && self.0 < *key
    }
}

impl Ord for End {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.0.is_empty(), other.0.is_empty()) {
            (false, false) => self.0.cmp(&other.0),
            (mine, others) => mine.cmp(&others),
        }
    }
}

impl PartialOrd for End {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(range: &str) -> Interval {
        let (key, end) = range.split_once("..").unwrap_or((range, ""));
        let end = if end == "*" { "\0" } else { end };
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        Interval::of(&KeyRange { key: bytes(key), end: bytes(end) })
    }

    fn check(granted: &[&str], requested: &str) -> bool {
        let granted = merged(granted.iter().map(|range| interval(range)).collect());
        covers(&granted, &interval(requested))
    }

    #[test]
    fn a_range_is_permitted_if_intervals_cover_it_without_a_gap() {
        for (granted, requested) in [
            (&["a"][..], "a"),
            (&["a..c"], "b"),
            (&["a..c", "c..e"], "b..d"),
            (&["a..c", "b", "b..e"], "a..e"),
            (&["a..*"], "z"),
            (&["a..*"], "b..*"),
            (&["a..c", "b..*"], "a..*"),
            (&["a..d"], "c..b"),
            (&["a..z", "b..c"], "d"),
        ] {
            assert!(check(granted, requested), "{granted:?} {requested}");
        }
        for (granted, requested) in [
            (&[][..], "a"),
            (&["a"], "b"),
            (&["c..a"], "c..a"),
            (&["a"], "a..b"),
            (&["b..d"], "a..c"),
            (&["b..d"], "c..e"),
            (&["b..d"], "d"),
            (&["a..b", "c..e"], "a..d"),
            (&["a..z"], "b..*"),
        ] {
            assert!(!check(granted, requested), "{granted:?} {requested}");
        }
    }
}
