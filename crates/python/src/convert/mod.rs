//! Converts between Python's tuples and the engine's types. Bytes are copied in both directions: the
//! engine's threads never own a Python object, and Python never refers to the engine's memory.

mod command;
mod response;
pub(crate) mod wire;

pub(crate) use command::{TxnArguments, read_txn};
pub(crate) use response::{event, key_value, responses};
