//! Filters, sorts and limits the records of a range. Pure.

use std::cmp::Ordering;

use decube_engine::{RangeRequest, RangeResult, Record, Revision, SortOrder, SortTarget};

/// The number of records that decide about the result, in key order. The others are only counted.
pub(crate) fn records_needed(request: &RangeRequest) -> usize {
    match usize::try_from(request.limit).unwrap_or(0) {
        _ if request.count_only => 0,
        0 => usize::MAX,
        _ if sorts(request) || filters(request) => usize::MAX,
        limit => limit.saturating_add(1),
    }
}

/// Filters, sorts and limits records in key order. `current` is the store's revision.
pub(crate) fn select(
    request: &RangeRequest,
    mut records: Vec<Record>,
    count: usize,
    current: Revision,
) -> RangeResult {
    if request.count_only {
        records.clear();
    }
    if filters(request) {
        records.retain(|record| passes(request, record));
    }
    if request.sort_target != SortTarget::Key || request.sort_order == SortOrder::Descend {
        sort(&mut records, request);
    }
    let limit = usize::try_from(request.limit).unwrap_or(0);
    let more = limit > 0 && records.len() > limit;
    if more {
        records.truncate(limit);
    }
    let count = i64::try_from(count).unwrap_or(i64::MAX);
    RangeResult { revision: current, records, count, more, keys_only: request.keys_only }
}

/// Whether the result is sorted before the limit applies. As in etcd, a target without an order
/// does not count: it sorts the first keys.
fn sorts(request: &RangeRequest) -> bool {
    match request.sort_order {
        SortOrder::None => false,
        SortOrder::Ascend => request.sort_target != SortTarget::Key,
        SortOrder::Descend => true,
    }
}

fn filters(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, .. } = request;
    let RangeRequest { min_create_revision, max_create_revision, .. } = request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] != [&0; 4]
}

fn passes(request: &RangeRequest, record: &Record) -> bool {
    let within =
        |Revision(number), min, max| (min == 0 || number >= min) && (max == 0 || number <= max);
    let (min, max) = (request.min_create_revision, request.max_create_revision);
    within(record.mod_revision(), request.min_mod_revision, request.max_mod_revision)
        && within(record.create_revision(), min, max)
}

fn sort(records: &mut [Record], request: &RangeRequest) {
    let compare = |a: &Record, b: &Record| -> Ordering {
        match request.sort_target {
            SortTarget::Key => a.key().cmp(b.key()),
            SortTarget::Version => a.version().cmp(&b.version()),
            SortTarget::CreateRevision => a.create_revision().cmp(&b.create_revision()),
            SortTarget::ModRevision => a.mod_revision().cmp(&b.mod_revision()),
            SortTarget::Value => a.value().cmp(b.value()),
        }
    };
    match request.sort_order {
        SortOrder::Descend => records.sort_by(|a, b| compare(b, a)),
        SortOrder::None | SortOrder::Ascend => records.sort_by(compare),
    }
}
