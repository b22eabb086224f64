//! The model: for each key, the list of its changes. Responses are text, which is easy to compare
//! and to read in a failure.

mod transactions;

use std::collections::BTreeMap;

use decube_engine::{
    Command, DeleteRangeRequest, KeyRange, PutRequest, RangeRequest, SortOrder, SortTarget,
};

/// A change of a key; without a value it is a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyChange {
    pub(crate) key: Vec<u8>,
    pub(crate) at: i64,
    pub(crate) sub: usize,
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Lease {
    pub(crate) ttl_s: i64,
    pub(crate) deadline_s: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Reference {
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) now_s: i64,
    pub(crate) happened: Vec<KeyChange>,
    pub(crate) leases: BTreeMap<i64, Lease>,
}

type Rejection = &'static str;

impl Reference {
    pub(crate) fn new() -> Self {
        Self { revision: 1, compacted: -1, now_s: 0, happened: Vec::new(), leases: BTreeMap::new() }
    }

    pub(crate) fn command(&mut self, command: &Command) -> String {
        let result = match command {
            Command::Put(put) => self.put_alone(put),
            Command::DeleteRange(delete) => {
                let mut write = self.begin();
                let response = self.delete(&mut write, delete);
                self.end(&write);
                Ok(response)
            }
            Command::Txn(txn) => self.txn_alone(txn),
            Command::Compact(revision) => self.compact(revision.0),
            Command::LeaseGrant { id, ttl_s } => self.grant(id.0, *ttl_s),
            Command::LeaseRevoke { id } => self.revoke(id.0),
            Command::LeaseKeepAlive { id } => Ok(self.keep_alive(id.0)),
            Command::Alarm { .. } | Command::Auth(_) => unreachable!("the model has no alarms"),
        };
        result.unwrap_or_else(|rejected| format!("refused {rejected}"))
    }

    /// Advances the time. Leases expire in order.
    pub(crate) fn wait(&mut self, seconds: i64) {
        self.now_s += seconds;
        while let Some(id) = self.next_expired() {
            self.revoke(id).expect("an existing lease");
        }
    }

    /// The store was closed and opened: every lease has its full TTL.
    pub(crate) fn reopen(&mut self) {
        for lease in self.leases.values_mut() {
            lease.deadline_s = self.now_s + lease.ttl_s;
        }
    }

    fn next_expired(&self) -> Option<i64> {
        let over = self.leases.iter().filter(|(_, lease)| lease.deadline_s <= self.now_s);
        over.min_by_key(|(id, lease)| (lease.deadline_s, **id)).map(|(id, _)| *id)
    }

    pub(crate) fn at(&self, key: &[u8], revision: i64) -> Option<&KeyChange> {
        let last = self.happened.iter().rev().find(|h| h.key == key && h.at <= revision);
        last.filter(|happened| happened.value.is_some())
    }

    pub(crate) fn range(&self, range: &KeyRange, revision: i64) -> Vec<&KeyChange> {
        let mut keys: Vec<&Vec<u8>> = self.happened.iter().map(|h| &h.key).collect();
        keys.sort();
        keys.dedup();
        let inside = keys.into_iter().filter(|key| contains(range, key));
        inside.filter_map(|key| self.at(key, revision)).collect()
    }

    /// The history after a compaction: all later changes and, for each key that existed at that
    /// revision, its last earlier change. For a key that was deleted exactly there, the delete.
    pub(crate) fn kept(&self) -> impl Iterator<Item = &KeyChange> {
        self.happened.iter().filter(|happened| {
            let later = |h: &&KeyChange| h.key == happened.key && h.order() > happened.order();
            let current = !self.happened.iter().filter(later).any(|h| h.at <= self.compacted);
            let gone = happened.value.is_none() && happened.at < self.compacted;
            happened.at > self.compacted || (current && !gone)
        })
    }

    pub(crate) fn read(&self, request: &RangeRequest) -> String {
        let requested = request.revision.0;
        if requested > self.revision {
            return "refused FutureRevision".into();
        }
        if requested > 0 && requested < self.compacted {
            return "refused Compacted".into();
        }
        self.read_at(request, self.revision)
    }

    fn read_at(&self, request: &RangeRequest, current: i64) -> String {
        let revision = if request.revision.0 <= 0 { current } else { request.revision.0 };
        let mut found = self.range(&request.range, revision);
        let count = found.len();
        let bounded = |number: i64, min: i64, max: i64| {
            (min == 0 || number >= min) && (max == 0 || number <= max)
        };
        let cut_first = request.sort_target != SortTarget::Key
            && request.sort_order == SortOrder::None
            && [
                request.min_mod_revision,
                request.max_mod_revision,
                request.min_create_revision,
                request.max_create_revision,
            ] == [0; 4];
        let limit = usize::try_from(request.limit).unwrap_or(0);
        if cut_first && limit > 0 {
            found.truncate(limit + 1);
        }
        found.retain(|h| bounded(h.at, request.min_mod_revision, request.max_mod_revision));
        found.retain(|h| {
            bounded(h.create, request.min_create_revision, request.max_create_revision)
        });
        let number = |h: &&KeyChange| match request.sort_target {
            SortTarget::Version => h.version,
            SortTarget::CreateRevision => h.create,
            SortTarget::ModRevision => h.at,
            SortTarget::Key | SortTarget::Value => 0,
        };
        let order = |a: &&KeyChange, b: &&KeyChange| match request.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Value => a.value.cmp(&b.value),
            _ => number(a).cmp(&number(b)),
        };
        match request.sort_order {
            SortOrder::Descend => found.sort_by(|a, b| order(b, a)),
            _ => found.sort_by(order),
        }
        let more = limit > 0 && found.len() > limit && !request.count_only;
        if limit > 0 {
            found.truncate(limit);
        }
        if request.count_only {
            found.clear();
        }
        let records: Vec<String> = found.into_iter().map(KeyChange::text).collect();
        format!("range @{current} count {count} more {more} {records:?}")
    }

    fn begin(&self) -> Writing {
        Writing { revision: self.revision + 1, subs: 0 }
    }

    fn end(&mut self, writing: &Writing) {
        if writing.subs > 0 {
            self.revision = writing.revision;
        }
    }

    fn put_alone(&mut self, put: &PutRequest) -> Result<String, Rejection> {
        check_put_form(put)?;
        self.check_put(put)?;
        let mut writing = self.begin();
        let response = self.put(&mut writing, put);
        self.end(&writing);
        Ok(response)
    }

    fn check_put(&self, put: &PutRequest) -> Result<(), Rejection> {
        if put.lease.0 != 0 && !self.leases.contains_key(&put.lease.0) {
            return Err("LeaseNotFound");
        }
        let keeps = put.ignore_value || put.ignore_lease;
        if keeps && self.at(&put.key, self.revision).is_none() {
            return Err("KeyNotFound");
        }
        Ok(())
    }

    fn put(&mut self, writing: &mut Writing, put: &PutRequest) -> String {
        let before = self.at(&put.key, writing.revision).cloned();
        let kept = before.as_ref();
        let value = match kept {
            Some(kept) if put.ignore_value => kept.value.clone().unwrap_or_default(),
            _ => put.value.to_vec(),
        };
        self.happened.push(KeyChange {
            key: put.key.to_vec(),
            at: writing.revision,
            sub: writing.subs,
            create: kept.map_or(writing.revision, |kept| kept.create),
            version: kept.map_or(1, |kept| kept.version + 1),
            lease: kept.filter(|_| put.ignore_lease).map_or(put.lease.0, |kept| kept.lease),
            value: Some(value),
        });
        writing.subs += 1;
        let before = before.filter(|_| put.prev_kv).map(|before| before.text());
        format!("put @{} was {before:?}", writing.revision)
    }

    fn delete(&mut self, writing: &mut Writing, delete: &DeleteRangeRequest) -> String {
        let now = self.range(&delete.range, writing.revision);
        let gone: Vec<KeyChange> = now.into_iter().cloned().collect();
        for before in &gone {
            self.happened.push(KeyChange {
                key: before.key.clone(),
                at: writing.revision,
                sub: writing.subs,
                create: 0,
                version: 0,
                lease: 0,
                value: None,
            });
            writing.subs += 1;
        }
        let current = writing.current();
        let texts: Vec<String> =
            gone.iter().filter(|_| delete.prev_kv).map(KeyChange::text).collect();
        format!("delete @{current} {} {texts:?}", gone.len())
    }

    fn compact(&mut self, revision: i64) -> Result<String, Rejection> {
        if revision <= self.compacted {
            return Err("Compacted");
        }
        if revision > self.revision {
            return Err("FutureRevision");
        }
        self.compacted = revision;
        Ok(format!("compact @{}", self.revision))
    }

    fn grant(&mut self, id: i64, ttl_s: i64) -> Result<String, Rejection> {
        if self.leases.contains_key(&id) {
            return Err("LeaseExists");
        }
        let ttl_s = ttl_s.max(2);
        self.leases.insert(id, Lease { ttl_s, deadline_s: self.now_s + ttl_s });
        Ok(format!("grant {id} {ttl_s} @{}", self.revision))
    }

    fn revoke(&mut self, id: i64) -> Result<String, Rejection> {
        self.leases.remove(&id).ok_or("LeaseNotFound")?;
        let mut writing = self.begin();
        for key in self.lease_keys(id) {
            let range = KeyRange { key: key.into(), end: bytes::Bytes::new() };
            self.delete(&mut writing, &DeleteRangeRequest { range, prev_kv: false });
        }
        self.end(&writing);
        Ok(format!("revoke @{}", self.revision))
    }

    fn keep_alive(&mut self, id: i64) -> String {
        let now_s = self.now_s;
        let ttl_s = self.leases.get_mut(&id).map_or(0, |lease| {
            lease.deadline_s = now_s + lease.ttl_s;
            lease.ttl_s
        });
        format!("keep {id} {ttl_s} @{}", self.revision)
    }

    pub(crate) fn lease_keys(&self, id: i64) -> Vec<Vec<u8>> {
        let all = KeyRange { key: "\0".into(), end: "\0".into() };
        let now = self.range(&all, self.revision + 1);
        now.into_iter().filter(|h| h.lease == id).map(|h| h.key.clone()).collect()
    }
}

/// The writes of a running transaction.
struct Writing {
    revision: i64,
    subs: usize,
}

impl Writing {
    fn current(&self) -> i64 {
        if self.subs > 0 { self.revision } else { self.revision - 1 }
    }
}

impl KeyChange {
    fn order(&self) -> (i64, usize) {
        (self.at, self.sub)
    }

    pub(crate) fn text(&self) -> String {
        let key = String::from_utf8_lossy(&self.key);
        match &self.value {
            Some(value) => format!(
                "{key}={} c{} m{}.{} v{} l{}",
                String::from_utf8_lossy(value),
                self.create,
                self.at,
                self.sub,
                self.version,
                self.lease
            ),
            None => format!("{key} gone m{}.{}", self.at, self.sub),
        }
    }
}

pub(crate) fn contains(range: &KeyRange, key: &[u8]) -> bool {
    match range.end.as_ref() {
        [] => key == range.key,
        [0] => key >= range.key.as_ref(),
        end => key >= range.key.as_ref() && key < end,
    }
}

fn check_put_form(put: &PutRequest) -> Result<(), Rejection> {
    match put {
        _ if put.ignore_value && !put.value.is_empty() => Err("ValueProvided"),
        _ if put.ignore_lease && put.lease.0 != 0 => Err("LeaseProvided"),
        _ => Ok(()),
    }
}
