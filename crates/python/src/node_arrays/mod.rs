//! Arrays with one element for each node, on which the scheduler's plugins write their formulas.
//!
//! An operation takes microseconds and no lock, so it keeps the GIL.

mod mask;
mod values;

use pyo3::exceptions::{PyIndexError, PyValueError};
use pyo3::prelude::*;

pub(crate) use mask::NodeMask;
pub(crate) use values::NodeValues;

fn out_of_range(row: usize) -> PyErr {
    PyIndexError::new_err(format!("row {row} is out of range"))
}

fn get<T: Copy>(array: &[T], row: usize) -> PyResult<T> {
    array.get(row).copied().ok_or_else(|| out_of_range(row))
}

fn get_mut<T>(array: &mut [T], row: usize) -> PyResult<&mut T> {
    array.get_mut(row).ok_or_else(|| out_of_range(row))
}

/// Writes each value to its row.
fn put<T: Copy>(array: &mut [T], rows: &[usize], values: &[T]) -> PyResult<()> {
    for (row, value) in zip(rows, values)? {
        *get_mut(array, row)? = value;
    }
    Ok(())
}

/// Pairs the elements of two arrays. Different lengths mean that one predates a growth of the table.
fn zip<A: Copy, B: Copy>(left: &[A], right: &[B]) -> PyResult<impl Iterator<Item = (A, B)>> {
    if left.len() != right.len() {
        let message = format!("arrays of different lengths: {} and {}", left.len(), right.len());
        return Err(PyValueError::new_err(message));
    }
    Ok(left.iter().copied().zip(right.iter().copied()))
}
