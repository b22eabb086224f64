//! Normalizes decoded JSON as a round trip through a Go type would.
//!
//! This is only the walk. The orchestrator's `kube/schema/decoder.py` describes the types, and has
//! the rules for scalars and the error messages.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDict, PyInt, PyList, PyString, PyType};

use super::GilSharing;

type Value<'py> = Bound<'py, PyAny>;

const RECENT_VALUES_MAX: usize = 256;
const SHORT_LENGTH_MAX: usize = 32;

#[pyclass(name = "Normalizer", module = "decube._native", frozen)]
pub(crate) struct PyNormalizer {
    kind: Kind,
    /// Gets each value that is not walked here. It returns the canonical form, or raises.
    function: Py<PyAny>,
}

enum Kind {
    /// Values of the type `canonical` need no call.
    Scalar {
        canonical: Option<Py<PyType>>,
        zero: Py<PyAny>,
        /// The results for recent short strings and integers: timestamps and quantities repeat.
        recent: Py<PyDict>,
    },
    /// Its function also gets the unknown fields.
    Union,
    List(Py<PyNormalizer>),
    Map(Py<PyNormalizer>),
    Struct(Struct),
}

struct Struct {
    name: Py<PyString>,
    /// Returns the fields. It is called on first use, because structs can be recursive.
    load: Py<PyAny>,
    fields: PyOnceLock<Fields>,
}

#[derive(FromPyObject)]
struct Fields(
    /// The normalizer of each field, and whether an empty value is kept.
    Py<PyDict>,
    /// The fields without `omitempty`. A pointer has no normalizer, since its zero value is null.
    Vec<(Py<PyString>, Option<Py<PyNormalizer>>)>,
);

#[pymethods]
impl PyNormalizer {
    #[staticmethod]
    fn for_scalar(
        py: Python<'_>,
        function: Py<PyAny>,
        canonical: Option<Py<PyType>>,
        zero: Py<PyAny>,
    ) -> Self {
        Self { kind: Kind::Scalar { canonical, zero, recent: PyDict::new(py).unbind() }, function }
    }

    #[staticmethod]
    fn for_union(function: Py<PyAny>) -> Self {
        Self { kind: Kind::Union, function }
    }

    #[staticmethod]
    fn for_list(item: Py<Self>, reject: Py<PyAny>) -> Self {
        Self { kind: Kind::List(item), function: reject }
    }

    #[staticmethod]
    fn for_map(value: Py<Self>, reject: Py<PyAny>) -> Self {
        Self { kind: Kind::Map(value), function: reject }
    }

    #[staticmethod]
    fn for_struct(name: Py<PyString>, load: Py<PyAny>, reject: Py<PyAny>) -> Self {
        let kind = Kind::Struct(Struct { name, load, fields: PyOnceLock::new() });
        Self { kind, function: reject }
    }

    fn normalize<'py>(
        &self,
        value: &Value<'py>,
        unknown: Bound<'py, PyList>,
    ) -> PyResult<Value<'py>> {
        Walk { py: value.py(), unknown, gil: GilSharing::default() }.value(self, value)
    }
}

struct Walk<'py> {
    py: Python<'py>,
    /// An `UnknownFieldCollector`.
    unknown: Bound<'py, PyList>,
    gil: GilSharing,
}

impl<'py> Walk<'py> {
    fn value(&mut self, normalizer: &PyNormalizer, value: &Value<'py>) -> PyResult<Value<'py>> {
        self.gil.count_value(self.py);
        let function = normalizer.function.bind(self.py);
        match (&normalizer.kind, value.cast_exact::<PyDict>(), value.cast_exact::<PyList>()) {
            (Kind::Scalar { canonical: Some(kind), .. }, ..) if value.get_type().is(kind) => {
                Ok(value.clone())
            }
            (Kind::Scalar { recent, .. }, ..) if is_short_scalar(value) => {
                call_cached(function, value, recent.bind(self.py))
            }
            (Kind::Struct(fields), Ok(object), _) => self.fields(fields, object),
            (Kind::Map(item), Ok(map), _) => self.map(item.get(), map),
            (Kind::List(item), _, Ok(list)) => self.list(item.get(), list),
            (Kind::Union, ..) => function.call1((value, &self.unknown)),
            _ => function.call1((value,)),
        }
    }

    fn fields(&mut self, of: &Struct, object: &Bound<'py, PyDict>) -> PyResult<Value<'py>> {
        let py = self.py;
        let Fields(known, always_present) =
            of.fields.get_or_try_init(py, || of.load.bind(py).call0()?.extract::<Fields>())?;
        let result = PyDict::new(py);
        for (name, value) in object {
            let Some(field) = known.bind(py).get_item(&name)? else {
                self.unknown.call_method1(intern!(py, "append"), ([name],))?;
                continue;
            };
            if value.is_none() {
                continue;
            }
            let (normalizer, keeps_empty): (Bound<'py, PyNormalizer>, bool) = field.extract()?;
            let unknown_count = self.unknown.len();
            let value = self.value(normalizer.get(), &value).inspect_err(|error| {
                // Only a `JsonUnmarshalError` has a path.
                let _ = error.value(py).call_method1("add_parent", (&name, &of.name));
            })?;
            if self.unknown.len() > unknown_count {
                self.prefix_unknown_paths(unknown_count, &name)?;
            }
            if keeps_empty || value.is_truthy()? {
                result.set_item(name, value)?;
            }
        }
        for (name, normalizer) in always_present {
            if !result.contains(name)? {
                let zero = normalizer.as_ref().map(|of| self.zero(of.get())).transpose()?;
                result.set_item(name, zero)?;
            }
        }
        Ok(result.into_any())
    }

    fn list(&mut self, item: &PyNormalizer, list: &Bound<'py, PyList>) -> PyResult<Value<'py>> {
        let result = PyList::empty(self.py);
        for (index, value) in list.iter().enumerate() {
            let unknown_count = self.unknown.len();
            result.append(self.element(item, &value)?)?;
            if self.unknown.len() > unknown_count {
                let parent = PyString::new(self.py, &format!("[{index}]"));
                self.prefix_unknown_paths(unknown_count, &parent)?;
            }
        }
        Ok(result.into_any())
    }

    fn map(&mut self, item: &PyNormalizer, map: &Bound<'py, PyDict>) -> PyResult<Value<'py>> {
        let result = PyDict::new(self.py);
        for (key, value) in map {
            result.set_item(key, self.element(item, &value)?)?;
        }
        Ok(result.into_any())
    }

    /// In a list or a map, Go decodes `null` as the zero value.
    fn element(&mut self, item: &PyNormalizer, value: &Value<'py>) -> PyResult<Value<'py>> {
        if value.is_none() { self.zero(item) } else { self.value(item, value) }
    }

    fn zero(&mut self, normalizer: &PyNormalizer) -> PyResult<Value<'py>> {
        self.gil.count_value(self.py);
        match &normalizer.kind {
            Kind::Struct(fields) => self.fields(fields, &PyDict::new(self.py)),
            Kind::Scalar { zero, .. } => Ok(zero.bind(self.py).clone()),
            Kind::Union | Kind::List(_) | Kind::Map(_) => Ok(self.py.None().into_bound(self.py)),
        }
    }

    fn prefix_unknown_paths(&self, start: usize, parent: &Value<'py>) -> PyResult<()> {
        self.unknown.call_method1("prefix_paths_with_parent", (start, parent)).map(drop)
    }
}

/// Booleans and floats are not cached, because Python takes `true` and `1.0` for the key `1`.
fn is_short_scalar(value: &Value<'_>) -> bool {
    if value.is_exact_instance_of::<PyString>() {
        return value.len().is_ok_and(|length| length <= SHORT_LENGTH_MAX);
    }
    value.is_exact_instance_of::<PyInt>()
}

fn call_cached<'py>(
    function: &Value<'py>,
    value: &Value<'py>,
    recent: &Bound<'py, PyDict>,
) -> PyResult<Value<'py>> {
    if let Some(result) = recent.get_item(value)? {
        return Ok(result);
    }
    let result = function.call1((value,))?;
    if recent.len() >= RECENT_VALUES_MAX {
        recent.clear();
    }
    recent.set_item(value, &result)?;
    Ok(result)
}
