//! Walks over decoded JSON that need no schema.

use pyo3::exceptions::PyRecursionError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};

use super::GilSharing;

type Value<'py> = Bound<'py, PyAny>;
type Dict<'py> = Bound<'py, PyDict>;

/// Python's own limit. Documents have far fewer levels.
const DEPTH_MAX: usize = 1000;

#[pyfunction]
pub(crate) fn deep_copy(value: Value<'_>) -> PyResult<Value<'_>> {
    Walk::default().copy(value, 0)
}

#[pyfunction]
pub(crate) fn is_same_json(left: &Value<'_>, right: &Value<'_>) -> PyResult<bool> {
    Walk::default().is_same(left, right, 0)
}

#[pyfunction]
pub(crate) fn with_sorted_keys<'py>(tree: &Dict<'py>) -> PyResult<Dict<'py>> {
    Walk::default().sorted(tree, 0)
}

#[derive(Default)]
struct Walk {
    gil: GilSharing,
}

impl Walk {
    fn copy<'py>(&mut self, value: Value<'py>, depth: usize) -> PyResult<Value<'py>> {
        self.visit(value.py(), depth)?;
        if let Ok(object) = value.cast::<PyDict>() {
            let copy = object.copy()?;
            for (name, member) in &copy {
                if member.is_instance_of::<PyDict>() || member.is_instance_of::<PyList>() {
                    copy.set_item(name, self.copy(member, depth + 1)?)?;
                }
            }
            return Ok(copy.into_any());
        }
        if let Ok(list) = value.cast::<PyList>() {
            let items = list.iter().map(|item| self.copy(item, depth + 1));
            return Ok(PyList::new(value.py(), items.collect::<PyResult<Vec<_>>>()?)?.into_any());
        }
        Ok(value)
    }

    fn is_same(&mut self, left: &Value<'_>, right: &Value<'_>, depth: usize) -> PyResult<bool> {
        self.visit(left.py(), depth)?;
        if left.get_type_ptr() != right.get_type_ptr() {
            return Ok(false);
        }
        if let (Ok(left), Ok(right)) = (left.cast_exact::<PyDict>(), right.cast_exact::<PyDict>()) {
            for (name, value) in left {
                match right.get_item(name)? {
                    Some(other) if self.is_same(&value, &other, depth + 1)? => {}
                    _ => return Ok(false),
                }
            }
            return Ok(left.len() == right.len());
        }
        if let (Ok(left), Ok(right)) = (left.cast_exact::<PyList>(), right.cast_exact::<PyList>()) {
            for (item, other) in left.iter().zip(right) {
                if !self.is_same(&item, &other, depth + 1)? {
                    return Ok(false);
                }
            }
            return Ok(left.len() == right.len());
        }
        left.eq(right)
    }

    /// Returns `tree` itself if it is sorted already.
    fn sorted<'py>(&mut self, tree: &Dict<'py>, depth: usize) -> PyResult<Dict<'py>> {
        self.visit(tree.py(), depth)?;
        let (mut members, mut has_new_child) = (Vec::with_capacity(tree.len()), false);
        for (name, mut value) in tree {
            if let Ok(child) = value.cast_exact::<PyDict>()
                && !child.is_empty()
            {
                let sorted = self.sorted(child, depth + 1)?;
                has_new_child |= !sorted.is(child);
                value = sorted.into_any();
            }
            members.push((name.cast_into::<PyString>()?, value));
        }
        let mut named = Vec::with_capacity(members.len());
        for member in &members {
            named.push((member.0.to_str()?, member));
        }
        if !has_new_child && named.is_sorted_by_key(|(name, _)| *name) {
            return Ok(tree.clone());
        }
        named.sort_unstable_by_key(|(name, _)| *name);
        let sorted = PyDict::new(tree.py());
        for (_, (name, value)) in named {
            sorted.set_item(name, value)?;
        }
        Ok(sorted)
    }

    fn visit(&mut self, py: Python<'_>, depth: usize) -> PyResult<()> {
        self.gil.count_value(py);
        if depth > DEPTH_MAX {
            return Err(PyRecursionError::new_err("a value is nested too deeply"));
        }
        Ok(())
    }
}
