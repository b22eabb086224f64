//! LZ4 blocks with a dictionary, for values in memory. It is not a stored format.

use std::fmt::Display;

use lz4_flex::block::{
    compress_prepend_size_with_dict, decompress_into_with_dict, uncompressed_size,
};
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
    let (size, block) = uncompressed_size(block).map_err(invalid)?;
    PyBytes::new_with(py, size, |data| decompress(block, dictionary, data))
}

/// A value as `decube.objects.cache_compression.packed_values` returns it.
pub(crate) enum PackedValue<'py> {
    Plain(Bound<'py, PyBytes>),
    Compressed { block: Bound<'py, PyBytes>, dictionary: Bound<'py, PyBytes> },
}

/// The derived conversion would create an exception for each compressed value.
impl<'py> FromPyObject<'_, 'py> for PackedValue<'py> {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        if let Ok(plain) = value.cast::<PyBytes>() {
            return Ok(Self::Plain(plain.to_owned()));
        }
        let (block, dictionary) = value.extract()?;
        Ok(Self::Compressed { block, dictionary })
    }
}

impl PackedValue<'_> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Plain(value) => value.as_bytes().len(),
            Self::Compressed { block, .. } => {
                uncompressed_size(block.as_bytes()).map_or(0, |(size, _)| size)
            }
        }
    }

    /// Returns the value. A compressed one overwrites `scratch`.
    pub(crate) fn unpack<'a>(&'a self, scratch: &'a mut Vec<u8>) -> PyResult<&'a [u8]> {
        match self {
            Self::Plain(value) => Ok(value.as_bytes()),
            Self::Compressed { block, dictionary } => {
                let (size, block) = uncompressed_size(block.as_bytes()).map_err(invalid)?;
                scratch.resize(size, 0);
                decompress(block, dictionary.as_bytes(), scratch)?;
                Ok(scratch)
            }
        }
    }
}

/// Fills all of `data`.
fn decompress(block: &[u8], dictionary: &[u8], data: &mut [u8]) -> PyResult<()> {
    let size = decompress_into_with_dict(block, data, dictionary).map_err(invalid)?;
    if size == data.len() { Ok(()) } else { Err(invalid("it is shorter than announced")) }
}

fn invalid(reason: impl Display) -> PyErr {
    PyValueError::new_err(format!("cannot decompress a block: {reason}"))
}
