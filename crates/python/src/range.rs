//! The response to a range. Its records become Python objects page by page.

use std::vec;

use decube_engine::{RangeResult, Record};
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::convert;

#[pyclass(name = "RangePages", module = "decube._native")]
pub(crate) struct PyRangePages {
    #[pyo3(get)]
    revision: i64,
    #[pyo3(get)]
    count: i64,
    #[pyo3(get)]
    more: bool,
    keys_only: bool,
    records: vec::IntoIter<Record>,
}

impl PyRangePages {
    pub(crate) fn new(result: RangeResult) -> Self {
        Self {
            revision: result.revision.0,
            count: result.count,
            more: result.more,
            keys_only: result.keys_only,
            records: result.records.into_iter(),
        }
    }
}

#[pymethods]
impl PyRangePages {
    fn take<'py>(&mut self, py: Python<'py>, records_max: usize) -> PyResult<Bound<'py, PyTuple>> {
        let page: Vec<Record> = self.records.by_ref().take(records_max).collect();
        convert::key_values(py, &page, self.keys_only)
    }
}
