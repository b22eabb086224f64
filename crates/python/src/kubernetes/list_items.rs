//! Joins stored objects to the items of a list, without a Python object for each.

use std::io::Write;

use decube_kubernetes_codec::json_value_end;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use super::codec::exception;
use crate::lz4::PackedValue;

/// The `ItemFormat` of the orchestrator's `registry/storage/list_items.py`.
#[derive(FromPyObject)]
pub(crate) struct ItemFormat<'py>(Bound<'py, PyBytes>, Option<Bound<'py, PyBytes>>);

#[pyfunction]
#[expect(clippy::needless_pass_by_value, reason = "PyO3 extracts arguments by value")]
pub(crate) fn join_list_items<'py>(
    values: Vec<PackedValue<'py>>,
    revisions: Vec<i64>,
    prefix: &[u8],
    item_format: ItemFormat<'py>,
    convert: &Bound<'py, PyAny>,
) -> PyResult<Bound<'py, PyBytes>> {
    let ItemFormat(opening, after_metadata) = item_format;
    let mut items = Vec::with_capacity(values.iter().map(PackedValue::len).sum());
    let mut scratch = Vec::new();
    for (index, (value, revision)) in values.iter().zip(revisions).enumerate() {
        let value = value.unpack(&mut scratch)?;
        let Some(rest) = value.strip_prefix(prefix) else {
            items.extend_from_slice(convert.call1((index,))?.cast::<PyBytes>()?.as_bytes());
            items.push(b',');
            continue;
        };
        items.extend_from_slice(opening.as_bytes());
        write!(items, r#""resourceVersion":"{revision}","#)?;
        if let Some(closing) = &after_metadata {
            let end = json_value_end(value, prefix.len().saturating_sub(1)).map_err(exception)?;
            items.extend_from_slice(value.get(prefix.len()..end).unwrap_or_default());
            items.extend_from_slice(closing.as_bytes());
        } else {
            items.extend_from_slice(rest);
        }
        items.push(b',');
    }
    items.pop();
    Ok(PyBytes::new(convert.py(), &items))
}
