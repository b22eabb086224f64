"""The public Python API changes only on purpose."""

from __future__ import annotations

import json
import re
from pathlib import Path

from tests.compatibility.python_api import api

RECORDED = Path(__file__).parent / "python_api.json"
RELEASED = Path(__file__).parent / "released/148d583ca/python_api.json"


def test_the_python_api_is_as_recorded() -> None:
    assert api() == json.loads(RECORDED.read_text()), (
        "programs of users depend on these names and signatures: add, but do not change or remove. "
        "Then record it with `python -m tests.compatibility.python_api`"
    )


def test_nothing_of_the_python_api_of_0_7_is_missing() -> None:
    """Unlike the record of today's API, that of a release is never written again."""
    today = api()
    # None is the default of that type argument.
    recorded = re.sub(r"(AsyncGenerator\[\S+), None\]", r"\1]", RELEASED.read_text())
    for module, names in json.loads(recorded).items():
        for name, released in names.items():
            if isinstance(released, str):
                assert today[module][name] == released
            else:
                assert set(released) <= set(today[module][name]), name


def test_the_synchronous_api_has_the_same_methods() -> None:
    """Only iterators, and functions that take or return other objects, have other signatures."""
    recorded = api()
    other = {"retry", "lock", "pages", "transaction", "select"}
    for name, members in recorded["decube.db.sync"].items():
        same = recorded["decube.db"][name]
        if isinstance(members, str):
            assert members == same
            continue
        names = {_method(member) for member in members[1:]}
        assert names - {"inner", "loop"} == {_method(member) for member in same[1:]}
        for member in same[1:]:
            if _method(member) not in other:
                assert member.removesuffix(" async") in members


def _method(member: str) -> str:
    return member.partition("(")[0]
