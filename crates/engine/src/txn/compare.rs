//! Evaluating a transaction's conditions.

use std::cmp::Ordering;

use super::plan::View;
use crate::error::Error;
use crate::record::IndexRecord;
use crate::state::Span;
use crate::types::{Compare, CompareOperator, CompareTarget};

/// Whether a condition holds: for every key of its range, or for an absent key if the range is
/// empty.
pub(crate) fn holds(view: &View<'_>, compare: &Compare) -> Result<bool, Error> {
    match Span::of(&compare.range) {
        Span::Key(key) => holds_for(view, compare, view.get(key)),
        Span::Interval(from, end) => {
            let entries = view.state.index.range_at(from, end, view.revision);
            let mut versions = entries.filter_map(|entry| entry.at(view.revision)).peekable();
            if versions.peek().is_none() {
                return holds_for(view, compare, None);
            }
            for indexed in versions {
                if !holds_for(view, compare, Some(indexed))? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
    }
}

/// The fields of an absent key are zero. A comparison with its value always fails.
fn holds_for(
    view: &View<'_>,
    compare: &Compare,
    indexed: Option<&IndexRecord>,
) -> Result<bool, Error> {
    let number = |of: fn(&IndexRecord) -> i64| indexed.map_or(0, of);
    let order = match &compare.target {
        CompareTarget::Version(expected) => number(IndexRecord::version).cmp(expected),
        CompareTarget::CreateRevision(expected) => number(|r| r.create_revision().0).cmp(expected),
        CompareTarget::ModRevision(expected) => number(|r| r.mod_revision().0).cmp(expected),
        CompareTarget::Lease(expected) => number(|r| r.lease().0).cmp(expected),
        CompareTarget::Value(expected) => match indexed {
            Some(indexed) => view.state.values.load(indexed)?.value().cmp(expected),
            None => return Ok(false),
        },
    };
    Ok(match compare.operator {
        CompareOperator::Equal => order == Ordering::Equal,
        CompareOperator::NotEqual => order != Ordering::Equal,
        CompareOperator::Greater => order == Ordering::Greater,
        CompareOperator::Less => order == Ordering::Less,
        CompareOperator::Unknown => true,
    })
}
