"""Deletes thousands of objects, as a range and as a collection, like API servers.

Users of KubeBrain reported slow deletion, and a delete that returned no `DeleteRangeResponse`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.peers import run_peer
from tests.support.processes.usage import ProcessUse

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.node import ServerProcess


def delete(store: str, objects: int, timeout_s: float) -> dict[str, Any]:
    found = run_peer("kubecheck", "deletion", store, f"-objects={objects}", timeout_s=timeout_s)
    assert found["range_deleted"] == objects
    assert found["collection_deleted"] == objects
    assert found["left"] == 0
    assert found["deletions_that_the_watch_missed"] == 0
    return found


def test_every_delete_gets_the_response_of_a_delete_range(fresh_decube: Callable[[], str]) -> None:
    found = delete(fresh_decube(), 5_000, timeout_s=100)
    assert found["answers_that_are_no_delete_range"] == 0


@pytest.mark.slow
@pytest.mark.timeout(1_500)
def test_deleting_a_hundred_thousand_objects_takes_less_work_than_a_real_etcd(
    fresh_decube: Callable[[], str], fresh_etcd: Callable[[], str], servers: list[ServerProcess]
) -> None:
    """The work is the server's CPU time, which hardly depends on other load."""
    cpu_s = []
    for start in (fresh_decube, fresh_etcd):
        found = delete(start(), 100_000, timeout_s=600)
        cpu_s.append(ProcessUse(servers[-1].pid).cpu_s())
        print(  # noqa: T201 - the evidence
            f"{servers[-1].command[0]}: a range in {found['range_seconds']:.2f} s, a collection in "
            f"{found['collection_seconds']:.2f} s, CPU time {cpu_s[-1]:.1f} s"
        )
    ours, theirs = cpu_s
    assert ours < theirs
