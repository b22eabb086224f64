"""The validators of histories find defects: each test runs a build with one built-in defect.

`test_histories` checks that they accept the same build without a defect. The gate has one defect
for each validator.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.robustness import Plan, faulty_target

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.etcd.robustness import Target, Trials

NOT_LINEARIZABLE = ("illegal",)
# The lost event is between two others of a watch, or it is the first one. In the second case only
# the requested start revision shows the loss.
LOST_EVENT = ("broke Reliable", "broke Resumable")

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize(
    ("defect", "mix", "violations"),
    [
        ("lost-event", "etcd", LOST_EVENT),
        pytest.param("early-progress", "etcd", ("broke Bookmarkable",), marks=pytest.mark.slow),
        pytest.param("reused-revision", "kubernetes", NOT_LINEARIZABLE, marks=pytest.mark.slow),
        pytest.param("stale-read", "etcd", NOT_LINEARIZABLE, marks=pytest.mark.slow),
        ("lost-write", "etcd", NOT_LINEARIZABLE),
    ],
)
async def test_the_validators_find_a_defect(
    trials: Trials, defect: str, mix: str, violations: tuple[str, ...]
) -> None:
    def target(directory: Path) -> Target:
        return faulty_target(directory, defect)

    # On a busy machine a history is short, and may overwrite a lost write before anyone reads it.
    for seconds in (1.5, 3, 6):
        _, verdict = await trials.run(target, Plan(mix, seconds=seconds, settle_s=1))
        if verdict.violated:
            break
    assert verdict.violated, f"the validators accepted {defect}"
    results = f"{verdict.linearization} {verdict.watch}"
    assert any(violation in results for violation in violations), results
