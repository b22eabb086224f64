//! LZ4 blocks with a dictionary, for values in memory. It is not a stored format.

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

#[pyfunction]
pub(crate) fn lz4_compress<'py>(
    py: Python<'py>,
    data: &[u8],
    dictionary: &[u8],
) -> Bound<'py, PyBytes> {
    PyBytes::new(py, &compress_prepend_size_with_dict(data, dictionary))
}

#[pyfunction]
pub(crate) fn lz4_decompress<'py>(
    py: Python<'py>,
    block: &[u8],
    dictionary: &[u8],
) -> PyResult<Bound<'py, PyBytes>> {
    let data = decompress_size_prepended_with_dict(block, dictionary)
        .map_err(|error| PyValueError::new_err(format!("cannot decompress a block: {error}")))?;
    Ok(PyBytes::new(py, &data))
}
