//! Verifies the order of a dump's items, because readers rely on it.

use std::cmp::Ordering;

use crate::auth::AuthChange;
use crate::entry::{DumpHead, DumpItem};
use crate::record::Record;
use crate::types::{Alarm, LeaseId};

/// The highest number in a dump. A store continues counting from it and must not overflow.
const NUMBER_MAX: i64 = i64::MAX / 2;

/// Expects the head, then users and roles, alarms, leases, and records in key order, the versions of
/// one key starting with the oldest. No revision may exceed the head's.
#[derive(Debug, Default)]
pub(crate) struct ItemOrder {
    head: Option<DumpHead>,
    auth: Option<(u8, String)>,
    alarm: Option<Alarm>,
    lease: Option<LeaseId>,
    record: Option<Record>,
}

impl ItemOrder {
    /// Returns an error if the item must not come next.
    pub(crate) fn check(&mut self, item: &DumpItem) -> Result<(), String> {
        match (item, self.head) {
            (DumpItem::Head(head), None) => {
                check_head(head)?;
                self.head = Some(*head);
                Ok(())
            }
            (DumpItem::Head(_), Some(_)) => Err("it has a second head".into()),
            (_, None) => Err("it does not begin with a head".into()),
            (DumpItem::Auth(change), Some(_)) => self.check_auth(change),
            (DumpItem::Alarm(alarm), Some(_)) => self.check_alarm(*alarm),
            (DumpItem::Lease { id, .. }, Some(_)) => self.check_lease(*id),
            (DumpItem::Record(record), Some(head)) => self.check_record(record, &head),
        }
    }

    /// The head, after it was seen.
    pub(crate) fn head(&self) -> Option<DumpHead> {
        self.head
    }

    fn check_auth(&mut self, change: &AuthChange) -> Result<(), String> {
        let position = match change {
            AuthChange::Settings(_) => (0, String::new()),
            AuthChange::User(user) => (1, user.name.clone()),
            AuthChange::Role(role) => (2, role.name.clone()),
            _ => return Err("a dump contains users and roles, not their removal".into()),
        };
        let first = self.alarm.is_none() && self.lease.is_none() && self.record.is_none();
        let in_order = match &self.auth {
            None => position.0 == 0,
            Some(before) => *before < position,
        };
        let error = || format!("the user or role \"{}\" is not in order", position.1);
        if !first || !in_order {
            return Err(error());
        }
        self.auth = Some(position);
        Ok(())
    }

    fn check_alarm(&mut self, alarm: Alarm) -> Result<(), String> {
        let first = self.lease.is_none() && self.record.is_none();
        let in_order = first && self.alarm.is_none_or(|before| before < alarm);
        self.alarm = Some(alarm);
        if in_order { Ok(()) } else { Err(format!("{alarm:?} is not in order")) }
    }

    fn check_lease(&mut self, id: LeaseId) -> Result<(), String> {
        let in_order = self.record.is_none() && self.lease.is_none_or(|before| before < id);
        self.lease = Some(id);
        if in_order && id != LeaseId::NONE {
            return Ok(());
        }
        Err(format!("lease {} is not in order", id.0))
    }

    fn check_record(&mut self, record: &Record, head: &DumpHead) -> Result<(), String> {
        let revision = record.mod_revision();
        if revision.0 < 1 || revision > head.revision || record.key().is_empty() {
            return Err(format!("{record:?} does not fit revision {}", head.revision.0));
        }
        if !record.is_tombstone() && !is_plausible(record) {
            return Err(format!("{record:?} has impossible revisions or versions"));
        }
        let in_order = |before: &Record| match before.key().cmp(record.key()) {
            Ordering::Less => true,
            Ordering::Equal => before.order() < record.order(),
            Ordering::Greater => false,
        };
        if !self.record.as_ref().is_none_or(in_order) {
            return Err(format!("{record:?} is not in order"));
        }
        self.record = Some(record.clone());
        Ok(())
    }
}

/// Whether a put's key was created no later than it was written, and its version leaves room for
/// many more.
fn is_plausible(record: &Record) -> bool {
    (1..=record.mod_revision().0).contains(&record.create_revision().0)
        && (1..=NUMBER_MAX).contains(&record.version())
}

fn check_head(head: &DumpHead) -> Result<(), String> {
    let DumpHead { sequence, term, revision, compact_revision } = *head;
    let counters = sequence.max(term) <= NUMBER_MAX.cast_unsigned();
    let revisions = (0..=NUMBER_MAX).contains(&revision.0);
    if counters && revisions && (-1..=revision.0).contains(&compact_revision.0) {
        return Ok(());
    }
    Err(format!("{head:?} has impossible numbers"))
}
