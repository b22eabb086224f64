"""Only an update that takes access away may exceed the quota of the store."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.access.authorization.types import ClusterRole, RoleBinding
from decube.access.authorization.withdrawal import only_withdraws


def role(*verbs: str, names: tuple[str, ...] = (), **labels: str) -> ClusterRole:
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": verbs, "resourceNames": names}
    item = {"metadata": {"name": "a", "labels": labels}, "rules": [rule]}
    return msgspec.convert(item, ClusterRole)


def binding(*users: str) -> RoleBinding:
    subjects = [{"kind": "User", "name": user} for user in users]
    return msgspec.convert({"metadata": {"name": "a"}, "subjects": subjects}, RoleBinding)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (role("get", "list"), role("get"), True),
        (role("*"), role("get", "list"), True),
        (role("get"), role("get", names=("one",)), True),
        (role("get", aggregate="true"), role("get"), True),
        (role("get", names=("one",)), role("get"), False),
        (role("get", "list"), role("get", "watch"), False),
        (role("get", "list"), role("get", aggregate="true"), False),
        (role("get", "list"), role("list", "get"), False),
        (binding("ann", "bob"), binding("bob"), True),
        (binding("ann", "bob"), binding("eve"), False),
        (binding("ann", "ann"), binding("ann"), False),
    ],
)
def test_a_withdrawal_grants_less_and_nothing_new(old: Any, new: Any, *, expected: bool) -> None:  # noqa: ANN401
    assert only_withdraws(old, new) is expected
