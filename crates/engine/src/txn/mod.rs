//! Transactions and single writes: validation, planning and execution.
//!
//! There are three steps, so that a rejected command changes nothing. `validate` checks the form on
//! the caller's thread. `plan` chooses the branches, and checks revisions, leases and `ignore_*`
//! against the state before the transaction. `evaluate` writes and cannot fail.

mod compare;
mod evaluate;
mod intervals;
mod plan;
mod validate;
mod values;

pub(crate) use compare::holds;
pub(crate) use evaluate::{Transaction, read_only};
pub(crate) use plan::{Plan, View, check_put};
pub(crate) use validate::RECORD_BYTES_OVERHEAD;
pub use validate::{check_range, check_txn, validate};
pub(crate) use values::{check_values_of_delete, check_values_of_put, check_values_of_txn};
