//! Transactions on a draft.
//!
//! First the plan: it chooses the branches, and checks revisions, leases and `ignore_*` against the
//! state before the transaction. Then the writes, which cannot be rejected any more.

use std::cmp::Ordering;
use std::future::Future;
use std::pin::Pin;

use decube_engine::{
    Compare, CompareOperator, CompareTarget, DeleteRangeRequest, DeleteRangeResult,
    Error as CommandError, KeyRange, LeaseId, Operation, OperationResult, PutRequest, PutResult,
    RangeRequest, Record, Revision, TxnRequest, TxnResult,
};

use crate::draft::{Draft, Put};
use crate::error::Error;
use crate::keys::Span;

/// Why a command was not evaluated.
#[derive(Debug)]
pub(crate) enum Stop {
    Failed(Error),
    /// It needs changes of the same group, which must be written first.
    Later,
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// The future of a function that calls itself.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = Result<T, Stop>> + Send + 'a>>;

/// The branches that a transaction takes.
struct Plan {
    succeeded: bool,
    /// The plans of nested transactions in the chosen branch, in order.
    nested: Vec<Plan>,
}

impl Draft {
    /// Evaluates a transaction.
    pub(crate) async fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResult, Stop> {
        let plan = self.plan(txn, &mut Vec::new()).await?;
        self.begin();
        let mut result = self.run(txn, &plan).await?;
        result.revision = self.end();
        Ok(result)
    }

    /// `deleted` collects the ranges that earlier operations delete.
    fn plan<'a>(
        &'a mut self,
        txn: &'a TxnRequest,
        deleted: &'a mut Vec<KeyRange>,
    ) -> Boxed<'a, Plan> {
        Box::pin(async move {
            let mut succeeded = true;
            for compare in &txn.compares {
                succeeded = succeeded && self.holds(compare).await?;
            }
            let mut nested = Vec::new();
            for operation in branch(txn, succeeded) {
                match operation {
                    Operation::Range(range) => self.check_revision(range)?,
                    Operation::Put(put) => {
                        self.check_put(put).await?;
                        let is_gone =
                            deleted.iter().any(|range| Span::of(range).contains(&put.key));
                        if (put.ignore_value || put.ignore_lease) && is_gone {
                            return Err(CommandError::KeyNotFound.into());
                        }
                    }
                    Operation::DeleteRange(delete) => deleted.push(delete.range.clone()),
                    Operation::Txn(inner) => nested.push(self.plan(inner, deleted).await?),
                    Operation::Empty => return Err(CommandError::KeyNotFound.into()),
                }
            }
            Ok(Plan { succeeded, nested })
        })
    }

    /// A put's lease is checked before its key.
    pub(crate) async fn check_put(&mut self, put: &PutRequest) -> Result<(), Error> {
        if put.lease != LeaseId::NONE && self.leases.ttl_s(put.lease).is_none() {
            return Err(CommandError::LeaseNotFound.into());
        }
        if (put.ignore_value || put.ignore_lease) && self.get(&put.key).await?.is_none() {
            return Err(CommandError::KeyNotFound.into());
        }
        Ok(())
    }

    /// As in etcd, a negative revision is compared with the last compaction, which is -1 at first.
    fn check_revision(&self, range: &RangeRequest) -> Result<(), Stop> {
        let (requested, head) = (range.revision, self.head);
        if requested.0 == 0 {
            Ok(())
        } else if requested > head.revision {
            Err(CommandError::FutureRevision { current: head.revision }.into())
        } else if requested < head.compact_revision {
            Err(CommandError::Compacted { compact_revision: head.compact_revision }.into())
        } else if requested > self.snapshot.head.revision {
            Err(Stop::Later)
        } else {
            Ok(())
        }
    }

    fn run<'a>(&'a mut self, txn: &'a TxnRequest, plan: &'a Plan) -> Boxed<'a, TxnResult> {
        Box::pin(async move {
            let mut nested = plan.nested.iter();
            let mut results = Vec::new();
            for operation in branch(txn, plan.succeeded) {
                results.push(match operation {
                    Operation::Range(range) => OperationResult::Range(self.range(range).await?),
                    Operation::Put(put) => OperationResult::Put(self.run_put(put).await?),
                    Operation::DeleteRange(delete) => {
                        OperationResult::DeleteRange(self.run_delete(delete).await?)
                    }
                    Operation::Txn(inner) => {
                        let Some(plan) = nested.next() else { continue };
                        OperationResult::Txn(self.run(inner, plan).await?)
                    }
                    Operation::Empty => continue,
                });
            }
            Ok(TxnResult { revision: Revision(0), succeeded: plan.succeeded, results })
        })
    }

    pub(crate) async fn run_put(&mut self, request: &PutRequest) -> Result<PutResult, Error> {
        let kept = if request.ignore_value || request.ignore_lease {
            self.get(&request.key).await?
        } else {
            None
        };
        let kept = kept.as_ref();
        let value = kept.filter(|_| request.ignore_value).map_or(&*request.value, Record::value);
        let lease = kept.filter(|_| request.ignore_lease).map_or(request.lease, Record::lease);
        let previous = self.put(Put { key: &request.key, value, lease }).await?;
        let previous = previous.filter(|_| request.prev_kv);
        Ok(PutResult { revision: self.revision(), previous })
    }

    pub(crate) async fn run_delete(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResult, Error> {
        let deleted = self.live_in(Span::of(&request.range)).await?;
        for record in &deleted {
            self.delete(record.clone());
        }
        Ok(DeleteRangeResult {
            revision: self.revision(),
            deleted: i64::try_from(deleted.len()).unwrap_or(i64::MAX),
            previous: if request.prev_kv { deleted } else { Vec::new() },
        })
    }

    /// Whether a condition holds: for every key of its range, or for an absent key if the range has
    /// none.
    async fn holds(&mut self, compare: &Compare) -> Result<bool, Error> {
        let records = self.live_in(Span::of(&compare.range)).await?;
        if records.is_empty() {
            return Ok(holds_for(compare, None));
        }
        Ok(records.iter().all(|record| holds_for(compare, Some(record))))
    }
}

fn branch(txn: &TxnRequest, succeeded: bool) -> &[Operation] {
    if succeeded { &txn.success } else { &txn.failure }
}

/// The fields of an absent key are zero. A comparison with its value always fails.
fn holds_for(compare: &Compare, record: Option<&Record>) -> bool {
    let number = |of: fn(&Record) -> i64| record.map_or(0, of);
    let order = match &compare.target {
        CompareTarget::Version(target) => number(Record::version).cmp(target),
        CompareTarget::CreateRevision(target) => number(|r| r.create_revision().0).cmp(target),
        CompareTarget::ModRevision(target) => number(|r| r.mod_revision().0).cmp(target),
        CompareTarget::Lease(target) => number(|r| r.lease().0).cmp(target),
        CompareTarget::Value(target) => match record {
            Some(record) => record.value().cmp(target),
            None => return false,
        },
    };
    match compare.operator {
        CompareOperator::Equal => order == Ordering::Equal,
        CompareOperator::NotEqual => order != Ordering::Equal,
        CompareOperator::Greater => order == Ordering::Greater,
        CompareOperator::Less => order == Ordering::Less,
        CompareOperator::Unknown => true,
    }
}
