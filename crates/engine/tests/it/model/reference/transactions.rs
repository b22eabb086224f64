//! Transactions of the model: their form, their compares, and their operations.

use std::fmt::Write;

use decube_engine::{Compare, CompareOperator, CompareTarget, KeyRange, Operation, TxnRequest};

use super::{KeyChange, Reference, Rejection, Writing, check_put_form, contains};

impl Reference {
    pub(super) fn txn_alone(&mut self, txn: &TxnRequest) -> Result<String, Rejection> {
        check_txn_form(txn)?;
        writes_of(&txn.success)?;
        writes_of(&txn.failure)?;
        let before = self.clone();
        let mut deleted = Vec::new();
        before.check_txn(txn, &mut deleted)?;
        let mut writing = self.begin();
        let mut text = self.run(&before, &mut writing, txn);
        self.end(&writing);
        write!(text, " @{}", self.revision).expect("text");
        Ok(text)
    }

    fn check_txn(&self, txn: &TxnRequest, deleted: &mut Vec<KeyRange>) -> Result<(), Rejection> {
        for operation in self.branch(txn) {
            match operation {
                Operation::Range(range) => match range.revision.0 {
                    0 => {}
                    expected if expected > self.revision => return Err("FutureRevision"),
                    expected if expected < self.compacted => return Err("Compacted"),
                    _ => {}
                },
                Operation::Put(put) => {
                    self.check_put(put)?;
                    let keeps = put.ignore_value || put.ignore_lease;
                    if keeps && deleted.iter().any(|range| contains(range, &put.key)) {
                        return Err("KeyNotFound");
                    }
                }
                Operation::DeleteRange(delete) => deleted.push(delete.range.clone()),
                Operation::Txn(inner) => self.check_txn(inner, deleted)?,
                Operation::Empty => unreachable!("refused because of its form"),
            }
        }
        Ok(())
    }

    fn run(&mut self, before: &Self, writing: &mut Writing, txn: &TxnRequest) -> String {
        let mut texts = Vec::new();
        for operation in before.branch(txn) {
            texts.push(match operation {
                Operation::Range(range) => self.read_at(range, writing.current()),
                Operation::Put(put) => self.put(writing, put),
                Operation::DeleteRange(delete) => self.delete(writing, delete),
                Operation::Txn(inner) => self.run(before, writing, inner),
                Operation::Empty => unreachable!("refused because of its form"),
            });
        }
        format!("txn {} {texts:?}", before.holds_all(&txn.compares))
    }

    fn branch<'t>(&self, txn: &'t TxnRequest) -> &'t [Operation] {
        if self.holds_all(&txn.compares) { &txn.success } else { &txn.failure }
    }

    fn holds_all(&self, compares: &[Compare]) -> bool {
        compares.iter().all(|compare| {
            let found = self.range(&compare.range, self.revision);
            let absent = if found.is_empty() { Some(None) } else { None };
            let each = found.into_iter().map(Some).chain(absent);
            each.into_iter().all(|happened| holds(compare, happened))
        })
    }
}

fn holds(compare: &Compare, found: Option<&KeyChange>) -> bool {
    let number = |of: fn(&KeyChange) -> i64| found.map_or(0, of);
    let order = match &compare.target {
        CompareTarget::Version(expected) => number(|h| h.version).cmp(expected),
        CompareTarget::CreateRevision(expected) => number(|h| h.create).cmp(expected),
        CompareTarget::ModRevision(expected) => number(|h| h.at).cmp(expected),
        CompareTarget::Lease(expected) => number(|h| h.lease).cmp(expected),
        CompareTarget::Value(expected) => {
            let Some(value) = found.and_then(|h| h.value.as_deref()) else { return false };
            value.cmp(expected.as_ref())
        }
    };
    match compare.operator {
        CompareOperator::Equal => order.is_eq(),
        CompareOperator::NotEqual => order.is_ne(),
        CompareOperator::Greater => order.is_gt(),
        CompareOperator::Less => order.is_lt(),
        CompareOperator::Unknown => true,
    }
}

fn check_txn_form(txn: &TxnRequest) -> Result<(), Rejection> {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Put(put) => check_put_form(put)?,
            Operation::Txn(inner) => check_txn_form(inner)?,
            _ => {}
        }
    }
    Ok(())
}

/// The keys put and ranges deleted in one branch, or an error if a key is written twice.
type Writes = (Vec<Vec<u8>>, Vec<KeyRange>);

fn writes_of(operations: &[Operation]) -> Result<Writes, Rejection> {
    let literally = |range: &KeyRange, key: &[u8]| match range.end.as_ref() {
        [] => key == range.key,
        end => range.key.as_ref() <= key && key < end,
    };
    let mut puts: Vec<Vec<u8>> = Vec::new();
    let mut deletes = Vec::new();
    for operation in operations {
        if let Operation::DeleteRange(delete) = operation {
            deletes.push(delete.range.clone());
        }
    }
    let add = |puts: &mut Vec<Vec<u8>>, deletes: &[KeyRange], key: Vec<u8>| {
        let overlaps = deletes.iter().any(|range| literally(range, &key));
        if overlaps || puts.contains(&key) {
            return Err("DuplicateKey");
        }
        puts.push(key);
        Ok(())
    };
    for operation in operations {
        if let Operation::Txn(inner) = operation {
            let (then_puts, then_deletes) = writes_of(&inner.success)?;
            let (else_puts, else_deletes) = writes_of(&inner.failure)?;
            let only_else = else_puts.iter().filter(|key| !then_puts.contains(key));
            for key in then_puts.iter().chain(only_else) {
                add(&mut puts, &deletes, key.clone())?;
            }
            deletes.extend(then_deletes.into_iter().chain(else_deletes));
        }
    }
    for operation in operations {
        if let Operation::Put(put) = operation {
            add(&mut puts, &deletes, put.key.to_vec())?;
        }
    }
    Ok((puts, deletes))
}
