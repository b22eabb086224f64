"""The simulated runtime has to pass the specs that containerd passes."""

from __future__ import annotations

from tools.ginkgo import Failure, Spec
from tools.runtime_reports import Comparison, compare, page

PASSED, SKIPPED = Spec("It", "a", "passed"), Spec("It", "b", "skipped")
FAILED = Spec("It", "a", "failed", failure=Failure("no"))


def test_a_spec_counts_if_containerd_passes_it() -> None:
    lost = Comparison([], [("a", "no")], [], [], ["b"])
    assert compare([PASSED, SKIPPED], [FAILED]) == lost
    assert compare([FAILED], [FAILED]) == Comparison([], [], [], ["a"], [])
    assert compare([FAILED], [PASSED]) == Comparison([], [], ["a"], [], [])
    assert compare([PASSED], [PASSED]) == Comparison(["a"], [], [], [], [])
    assert "| Pass only on containerd | 1 |" in page(lost, "")
