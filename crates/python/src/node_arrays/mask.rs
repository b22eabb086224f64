//! A set of nodes.

use pyo3::prelude::*;

use super::{get, get_mut, out_of_range, put, zip};

/// So few rows that their count fits a byte, which lets the compiler count many at once.
const BLOCK_ROWS: usize = 128;

#[pyclass(module = "decube._native")]
pub(crate) struct NodeMask(pub(super) Vec<bool>);

#[pymethods]
impl NodeMask {
    #[new]
    #[pyo3(signature = (length, *, value = false))]
    fn new(length: usize, value: bool) -> Self {
        Self(vec![value; length])
    }

    fn __getitem__(&self, row: usize) -> PyResult<bool> {
        get(&self.0, row)
    }

    fn __setitem__(&mut self, row: usize, value: bool) -> PyResult<()> {
        *get_mut(&mut self.0, row)? = value;
        Ok(())
    }

    fn __and__(&self, other: &Self) -> PyResult<Self> {
        Ok(Self(zip(&self.0, &other.0)?.map(|(left, right)| left & right).collect()))
    }

    fn __or__(&self, other: &Self) -> PyResult<Self> {
        Ok(Self(zip(&self.0, &other.0)?.map(|(left, right)| left | right).collect()))
    }

    fn __invert__(&self) -> Self {
        Self(self.0.iter().map(|is_set| !is_set).collect())
    }

    fn __bool__(&self) -> bool {
        self.0.chunks(BLOCK_ROWS).any(|block| count_in_block(block) > 0)
    }

    fn count(&self) -> usize {
        self.0.chunks(BLOCK_ROWS).map(count_in_block).sum()
    }

    fn rows(&self) -> Vec<usize> {
        self.set_rows().collect()
    }

    fn nth_row(&self, index: usize) -> PyResult<usize> {
        self.set_rows().nth(index).ok_or_else(|| out_of_range(index))
    }

    fn copy(&self) -> Self {
        Self(self.0.clone())
    }

    #[expect(clippy::needless_pass_by_value, reason = "PyO3 converts a list to a Vec")]
    fn put(&mut self, rows: Vec<usize>, values: &Self) -> PyResult<()> {
        put(&mut self.0, &rows, &values.0)
    }

    fn resize(&mut self, length: usize) {
        self.0.resize(length, false);
    }
}

impl NodeMask {
    fn set_rows(&self) -> impl Iterator<Item = usize> {
        self.0.iter().enumerate().filter_map(|(row, is_set)| is_set.then_some(row))
    }
}

fn count_in_block(block: &[bool]) -> usize {
    block.iter().map(|&is_set| u8::from(is_set)).sum::<u8>().into()
}
