"""The comparison of two versions of an object."""

from __future__ import annotations

from decube.apiserver.history.changes import field_changes
from decube.kube.kinds import CONTROLLER_REVISIONS


def test_a_long_name_is_not_repeated_for_each_field_below_it() -> None:
    """An object of one megabyte took gigabytes of paths."""
    name = "x" * 1000
    before, after = ({"data": {name: dict.fromkeys("abc", value)}} for value in (1, 2))
    changes, omitted = field_changes(CONTROLLER_REVISIONS, before, after)
    assert ([change.path for change in changes], omitted) == ([f"data.{name}"], 0)
