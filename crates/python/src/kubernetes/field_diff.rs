//! Finds the fields that differ between two objects, like `typed.TypedValue.Compare`.
//!
//! The orchestrator's `registry/patches/managed/` describes the `FieldsV1` sets of the result
//! (`field_sets.py`), and the `MergeSchema` that guides the walk (`shapes.py`).

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};

use super::GilSharing;

type Value<'py> = Bound<'py, PyAny>;
type Dict<'py> = Bound<'py, PyDict>;
type List<'py> = Bound<'py, PyList>;

/// Returns the removed, the modified and the added fields.
#[pyfunction]
pub(crate) fn diff_fields<'py>(
    old: &Dict<'py>,
    new: &Dict<'py>,
    schema: Value<'py>,
) -> PyResult<(Dict<'py>, Dict<'py>, Dict<'py>)> {
    let py = old.py();
    let mut walk = Walk { py, member: PyDict::new(py), gil: GilSharing::default() };
    let diff = walk.diff_maps(old, new, &MergeSchema(schema))?;
    Ok((diff.removed, diff.modified, diff.added))
}

struct Diff<'py> {
    removed: Dict<'py>,
    modified: Dict<'py>,
    added: Dict<'py>,
}

impl<'py> Diff<'py> {
    fn new(py: Python<'py>) -> Self {
        Self { removed: PyDict::new(py), modified: PyDict::new(py), added: PyDict::new(py) }
    }

    fn add_child(&self, step: &Value<'py>, child: Self) -> PyResult<()> {
        let sets = [&self.removed, &self.modified, &self.added];
        for (set, node) in sets.into_iter().zip([child.removed, child.modified, child.added]) {
            if !node.is_empty() {
                set.set_item(step, node)?;
            }
        }
        Ok(())
    }
}

struct MergeSchema<'py>(Value<'py>);

impl<'py> MergeSchema<'py> {
    fn is_atomic(&self) -> PyResult<bool> {
        self.0.getattr(intern!(self.0.py(), "is_atomic"))?.is_truthy()
    }

    fn is_associative_list(&self) -> PyResult<bool> {
        Ok(!self.0.getattr(intern!(self.0.py(), "keys"))?.is_none())
    }

    fn of_items(&self) -> PyResult<Self> {
        self.0.getattr(intern!(self.0.py(), "item_schema")).map(Self)
    }

    fn of_field(&self, name: &Value<'py>) -> PyResult<Self> {
        let fields = self.0.getattr(intern!(self.0.py(), "field_schemas"))?;
        match fields.cast::<PyDict>()?.get_item(name)? {
            Some(field) => Ok(Self(field)),
            None => self.of_items(),
        }
    }

    fn step_to_item(&self, item: &Value<'py>) -> PyResult<Value<'py>> {
        match self.step_to_plainly_named_item(item) {
            Some(step) => Ok(PyString::new(item.py(), &step).into_any()),
            None => self.0.call_method1(intern!(item.py(), "path_element_of_item"), (item,)),
        }
    }

    /// Nearly all items have one key, such as `name`, which needs no escapes in JSON.
    fn step_to_plainly_named_item(&self, item: &Value<'py>) -> Option<String> {
        let keys = self.0.getattr(intern!(item.py(), "keys")).ok()?.cast_into::<PyDict>().ok()?;
        let (key, _) = keys.iter().next().filter(|_| keys.len() == 1)?;
        let value = item.cast::<PyDict>().ok()?.get_item(&key).ok()??;
        Some([r#"k:{""#, plain_text(&key)?, r#"":""#, plain_text(&value)?, r#""}"#].concat())
    }
}

struct Walk<'py> {
    py: Python<'py>,
    /// The node of a member without members below it. Sets are never modified, so they share it.
    member: Dict<'py>,
    gil: GilSharing,
}

impl<'py> Walk<'py> {
    fn diff_maps(
        &mut self,
        old: &Dict<'py>,
        new: &Dict<'py>,
        schema: &MergeSchema<'py>,
    ) -> PyResult<Diff<'py>> {
        let diff = Diff::new(self.py);
        for (name, value) in new {
            self.gil.count_value(self.py);
            match old.get_item(&name)? {
                None => self.add_field(&diff.added, &name, &value, schema)?,
                Some(old_value) if old_value.ne(&value)? => {
                    let (step, schema) = (step_to_field(&name)?, schema.of_field(&name)?);
                    self.diff_values(&diff, &step, [&old_value, &value], &schema)?;
                }
                Some(_) => {}
            }
        }
        for (name, value) in old {
            if !new.contains(&name)? {
                self.add_field(&diff.removed, &name, &value, schema)?;
            }
        }
        Ok(diff)
    }

    /// Adds the difference of two unequal values to `diff`. Null counts as an empty map or list.
    fn diff_values(
        &mut self,
        diff: &Diff<'py>,
        step: &Value<'py>,
        [old, new]: [&Value<'py>; 2],
        schema: &MergeSchema<'py>,
    ) -> PyResult<()> {
        if !schema.is_atomic()? && (old.is_truthy()? || new.is_truthy()?) {
            if let (Some(old), Some(new)) = (as_map(old), as_map(new)) {
                return diff.add_child(step, self.diff_maps(&old, &new, schema)?);
            }
            if let (Some(old), Some(new)) = (as_list(old), as_list(new))
                && schema.is_associative_list()?
            {
                return diff.add_child(step, self.diff_lists(&old, &new, schema)?);
            }
            // A map that another type replaces loses its fields, and the reverse.
            let [old, new] =
                [old, new].map(|value| as_map(value).unwrap_or_else(|| PyDict::new(self.py)));
            diff.add_child(step, self.diff_maps(&old, &new, schema)?)?;
        }
        diff.modified.set_item(step, &self.member)
    }

    /// Compares associative lists item by item. Items with a duplicate key are treated as one.
    fn diff_lists(
        &mut self,
        old: &List<'py>,
        new: &List<'py>,
        schema: &MergeSchema<'py>,
    ) -> PyResult<Diff<'py>> {
        let (diff, item_schema) = (Diff::new(self.py), schema.of_items()?);
        for (step, groups) in self.group_by_step([old, new], schema)? {
            let [old, new]: [List<'py>; 2] = groups.extract()?;
            match (old.len(), new.len()) {
                _ if old.eq(&new)? => {}
                (2.., 2..) => diff.modified.set_item(step, &self.member)?,
                (1, 1) => {
                    let items = [&old.get_item(0)?, &new.get_item(0)?];
                    self.diff_values(&diff, &step, items, &item_schema)?;
                }
                _ => {
                    for (set, items) in [(&diff.removed, old), (&diff.added, new)] {
                        for item in items {
                            self.add_item(set, &step, &item, &item_schema)?;
                        }
                    }
                }
            }
        }
        Ok(diff)
    }

    /// Returns the old and the new items for each key.
    fn group_by_step(
        &self,
        lists: [&List<'py>; 2],
        schema: &MergeSchema<'py>,
    ) -> PyResult<Dict<'py>> {
        let groups = PyDict::new(self.py);
        for (side, list) in lists.into_iter().enumerate() {
            for item in list {
                let step = schema.step_to_item(&item)?;
                if !groups.contains(&step)? {
                    groups.set_item(&step, (PyList::empty(self.py), PyList::empty(self.py)))?;
                }
                groups.as_any().get_item(step)?.get_item(side)?.cast::<PyList>()?.append(item)?;
            }
        }
        Ok(groups)
    }

    fn add_field(
        &mut self,
        set: &Dict<'py>,
        name: &Value<'py>,
        value: &Value<'py>,
        parent: &MergeSchema<'py>,
    ) -> PyResult<()> {
        self.gil.count_value(self.py);
        let is_scalar =
            !(value.is_exact_instance_of::<PyDict>() || value.is_exact_instance_of::<PyList>());
        if is_scalar {
            return set.set_item(step_to_field(name)?, &self.member);
        }
        set.set_item(step_to_field(name)?, self.all_paths(value, &parent.of_field(name)?)?)
    }

    fn add_item(
        &mut self,
        set: &Dict<'py>,
        step: &Value<'py>,
        item: &Value<'py>,
        schema: &MergeSchema<'py>,
    ) -> PyResult<()> {
        let is_duplicate = set.contains(step)?;
        let node = if is_duplicate { self.member.clone() } else { self.all_paths(item, schema)? };
        set.set_item(step, node)
    }

    /// Returns the node of a value, with everything that is nested in it.
    fn all_paths(&mut self, value: &Value<'py>, schema: &MergeSchema<'py>) -> PyResult<Dict<'py>> {
        if !value.is_truthy()? || schema.is_atomic()? {
            return Ok(self.member.clone());
        }
        let node = PyDict::new(self.py);
        node.set_item(intern!(self.py, "."), &self.member)?;
        if let Ok(map) = value.cast_exact::<PyDict>() {
            for (name, value) in map {
                self.add_field(&node, &name, &value, schema)?;
            }
        } else if let Ok(list) = value.cast_exact::<PyList>()
            && schema.is_associative_list()?
        {
            let item_schema = schema.of_items()?;
            for item in list {
                self.add_item(&node, &schema.step_to_item(&item)?, &item, &item_schema)?;
            }
        } else {
            return Ok(self.member.clone());
        }
        Ok(node)
    }
}

fn plain_text<'a>(value: &'a Value<'_>) -> Option<&'a str> {
    let text = value.cast::<PyString>().ok()?.to_str().ok()?;
    text.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte))
        .then_some(text)
}

fn step_to_field<'py>(name: &Value<'py>) -> PyResult<Value<'py>> {
    intern!(name.py(), "f:").add(name.str()?)
}

fn as_map<'py>(value: &Value<'py>) -> Option<Dict<'py>> {
    if value.is_none() { Some(PyDict::new(value.py())) } else { value.cast_exact().ok().cloned() }
}

fn as_list<'py>(value: &Value<'py>) -> Option<List<'py>> {
    if value.is_none() { Some(PyList::empty(value.py())) } else { value.cast_exact().ok().cloned() }
}
