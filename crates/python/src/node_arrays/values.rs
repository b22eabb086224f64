//! A number for each node.

use pyo3::prelude::*;

use super::{NodeMask, get, get_mut, put, zip};

#[pyclass(module = "decube._native")]
pub(crate) struct NodeValues(Vec<f64>);

/// Another `NodeValues`, or one number for all nodes.
type Operand<'py> = Bound<'py, PyAny>;

#[pymethods]
impl NodeValues {
    #[new]
    #[pyo3(signature = (length, *, value = 0.0))]
    fn new(length: usize, value: f64) -> Self {
        Self(vec![value; length])
    }

    fn __getitem__(&self, row: usize) -> PyResult<f64> {
        get(&self.0, row)
    }

    fn __setitem__(&mut self, row: usize, value: f64) -> PyResult<()> {
        *get_mut(&mut self.0, row)? = value;
        Ok(())
    }

    fn __add__(&self, other: &Operand<'_>) -> PyResult<Self> {
        self.combine(other, |left, right| left + right).map(Self)
    }

    fn __sub__(&self, other: &Operand<'_>) -> PyResult<Self> {
        self.combine(other, |left, right| left - right).map(Self)
    }

    fn __rsub__(&self, other: f64) -> Self {
        Self(self.map(|value| other - value))
    }

    fn __mul__(&self, other: &Operand<'_>) -> PyResult<Self> {
        self.combine(other, |left, right| left * right).map(Self)
    }

    fn __truediv__(&self, other: &Operand<'_>) -> PyResult<Self> {
        self.combine(other, |left, right| left / right).map(Self)
    }

    fn __floordiv__(&self, other: &Operand<'_>) -> PyResult<Self> {
        self.combine(other, |left, right| floor(left / right)).map(Self)
    }

    fn __abs__(&self) -> Self {
        Self(self.map(f64::abs))
    }

    fn __lt__(&self, limit: f64) -> NodeMask {
        NodeMask(self.map(|value| value < limit))
    }

    fn __gt__(&self, limit: f64) -> NodeMask {
        NodeMask(self.map(|value| value > limit))
    }

    fn floor(&self) -> Self {
        Self(self.map(floor))
    }

    fn at_least(&self, limit: f64) -> Self {
        Self(self.map(|value| larger(limit, value)))
    }

    fn at_most(&self, limit: f64) -> Self {
        Self(self.map(|value| smaller(limit, value)))
    }

    fn only_on(&self, nodes: &NodeMask) -> PyResult<Self> {
        Ok(Self(self.on_nodes_or(nodes, 0.0)?.collect()))
    }

    fn min(&self, nodes: &NodeMask) -> PyResult<f64> {
        Ok(self.on_nodes_or(nodes, f64::INFINITY)?.fold(f64::INFINITY, smaller))
    }

    fn max(&self, nodes: &NodeMask) -> PyResult<f64> {
        Ok(self.on_nodes_or(nodes, f64::NEG_INFINITY)?.fold(f64::NEG_INFINITY, larger))
    }

    fn sum_by_group(&self, groups: &Self) -> PyResult<Self> {
        let mut sums = vec![0.0; self.0.len() + 1];
        for (value, group) in zip(&self.0, &groups.0)? {
            if value != 0.0 && group > 0.0 {
                *get_mut(&mut sums, to_index(group))? += value;
            }
        }
        Ok(Self(groups.map(|group| sums.get(to_index(group)).copied().unwrap_or(0.0))))
    }

    fn count_groups(&self, nodes: &NodeMask) -> PyResult<usize> {
        let (mut is_seen, mut count) = (vec![false; self.0.len() + 1], 0);
        for (group, is_set) in zip(&self.0, &nodes.0)? {
            if is_set && !std::mem::replace(get_mut(&mut is_seen, to_index(group))?, true) {
                count += 1;
            }
        }
        Ok(count)
    }

    fn take(&self, rows: Vec<usize>) -> PyResult<Self> {
        rows.into_iter().map(|row| get(&self.0, row)).collect::<PyResult<_>>().map(Self)
    }

    #[expect(clippy::needless_pass_by_value, reason = "PyO3 converts a list to a Vec")]
    fn put(&mut self, rows: Vec<usize>, values: &Self) -> PyResult<()> {
        put(&mut self.0, &rows, &values.0)
    }

    fn resize(&mut self, length: usize) {
        self.0.resize(length, 0.0);
    }
}

impl NodeValues {
    fn map<T>(&self, apply: impl Fn(f64) -> T) -> Vec<T> {
        self.0.iter().copied().map(apply).collect()
    }

    fn combine(&self, other: &Operand<'_>, apply: impl Fn(f64, f64) -> f64) -> PyResult<Vec<f64>> {
        if let Ok(other) = other.cast_exact::<Self>() {
            let other = other.try_borrow()?;
            return Ok(zip(&self.0, &other.0)?.map(|(left, right)| apply(left, right)).collect());
        }
        let right = other.extract()?;
        Ok(self.map(|left| apply(left, right)))
    }

    fn on_nodes_or(&self, nodes: &NodeMask, other: f64) -> PyResult<impl Iterator<Item = f64>> {
        Ok(zip(&self.0, &nodes.0)?.map(move |(value, is_set)| if is_set { value } else { other }))
    }
}

// Unlike `f64::min` and `f64::max`, these are single instructions.
fn smaller(left: f64, right: f64) -> f64 {
    if left < right { left } else { right }
}

fn larger(left: f64, right: f64) -> f64 {
    if left > right { left } else { right }
}

/// Like `f64::floor`, which is a call for each element on the baseline of x86-64.
fn floor(value: f64) -> f64 {
    /// From 2^52 on, a float has no bits left for a fraction, so adding this rounds.
    const WHOLE: f64 = 4_503_599_627_370_496.0;
    let shift = if value.abs() < WHOLE { WHOLE.copysign(value) } else { 0.0 };
    let nearest = value + shift - shift;
    if nearest > value { nearest - 1.0 } else { nearest }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "ids are small")]
fn to_index(group: f64) -> usize {
    group as u32 as usize
}
