//! Rejects requests that are invalid at any revision: with the checks of the embedded engine, and
//! smaller limits for a key and for the bytes that one transaction writes.

use decube_engine::{Command, Error, Operation, PutRequest, TxnRequest, check_txn, validate};

/// Size of the keys and values that one command may write.
const COMMAND_BYTES_MAX: usize = 64 << 20;

/// Size of a key, in which zero bytes count twice. Some versions of TiKV reject more than 4 KiB,
/// which would fail all requests of a batch.
const KEY_BYTES_MAX: usize = 4_000;

pub(crate) fn command(command: &Command, operations_max: usize) -> Result<(), Error> {
    match command {
        Command::Txn(transaction) => txn(transaction, operations_max),
        Command::Put(put) => validate(command, operations_max).and(put_bytes(put).map(drop)),
        other => validate(other, operations_max),
    }
}

pub(crate) fn txn(txn: &TxnRequest, operations_max: usize) -> Result<(), Error> {
    check_txn(txn, operations_max)?;
    if txn_bytes(txn)? > COMMAND_BYTES_MAX { Err(Error::RequestTooLarge) } else { Ok(()) }
}

fn txn_bytes(txn: &TxnRequest) -> Result<usize, Error> {
    let bytes = |operation: &Operation| match operation {
        Operation::Put(put) => put_bytes(put),
        Operation::Txn(nested) => txn_bytes(nested),
        _ => Ok(0),
    };
    txn.success.iter().chain(&txn.failure).map(bytes).sum()
}

fn put_bytes(put: &PutRequest) -> Result<usize, Error> {
    let key_bytes: usize = put.key.iter().map(|byte| 1 + usize::from(*byte == 0)).sum();
    if key_bytes > KEY_BYTES_MAX {
        return Err(Error::RequestTooLarge);
    }
    Ok(key_bytes + put.value.len())
}
