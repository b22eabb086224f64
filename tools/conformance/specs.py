"""Selects specs of `e2e.test` by their labels and names."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tools.conformance.machines import LabError
from tools.conformance.spec_groups import SpecGroup
from tools.dist.layers import run
from tools.ginkgo import read_report
from tools.servers import PEERS

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

E2E_TEST: Final = PEERS / "e2e.test"
_SUITE_NAME: Final = "Kubernetes e2e suite"
_TAGS: Final = re.compile(r" \[(?:(?:Node)?Conformance|Serial|Slow|Disruptive)\]")
_SLOW: Final = re.compile(
    r"\[Slow\]"
    # These lack the tag.
    r"|should \*not\* be restarted|monotonically increasing restart count|500 podspec updates"
    r"|6 containers - various operations|using 0\.0\.0\.0 hostIP|removing taint cancels eviction"
    r"|should perform (canary|rolling) updates and"
)


class Selection(NamedTuple):
    """Ginkgo's label filter and regular expressions. With `names` or `group`, only those remain.

    With `one_in` above 1 it is a sample: one in so many of the specs that are not slow.
    """

    labels: str = "Conformance"
    focus: str = ""
    skip: str = ""
    names: Sequence[str] | None = None
    one_in: int = 1
    group: SpecGroup = SpecGroup()


def select_specs(selection: Selection) -> list[str]:
    """Return the sorted names of the selected specs. Raises `LabError` if there are none."""
    if not E2E_TEST.exists():
        raise LabError(f"{E2E_TEST} is missing: run `make conformance-programs`")
    with tempfile.TemporaryDirectory() as directory:
        report = Path(directory, "report.json")
        # Without any filter, the suite leaves out the specs of optional features.
        filters = [f"--ginkgo.label-filter={selection.labels}"]
        filters += [f"--ginkgo.focus={selection.focus or '.'}", f"--ginkgo.skip={selection.skip}"]
        run(E2E_TEST, "--ginkgo.dry-run", f"--ginkgo.json-report={report}", *filters)
        names = sorted(spec.name for spec in read_report(report.read_bytes()) if spec.is_passed)
    names = list(filter(selection.group.includes, names))
    if selection.names is not None:
        names = keep_listed(names, selection.names)
    if selection.one_in > 1:
        names = [name for name in names if not is_slow(name)][:: selection.one_in]
    if not names:
        raise LabError("no spec is selected: specs outside of Conformance need --labels ''")
    return names


def keep_listed(names: Sequence[str], listed: Sequence[str]) -> list[str]:
    """Return the listed specs, whose tags are optional. Raises `LabError` for an unknown one."""
    wanted = {_TAGS.sub("", name) for name in listed}
    if unknown := wanted - {_TAGS.sub("", name) for name in names}:
        raise LabError("\n".join(["these listed specs are unknown or filtered out:", *unknown]))
    return [name for name in names if _TAGS.sub("", name) in wanted]


def is_serial(name: str) -> bool:
    """Return whether a spec needs a cluster for itself."""
    return "[Serial]" in name or "[Disruptive]" in name


def is_slow(name: str) -> bool:
    """Return whether a spec waits for minutes."""
    return bool(_SLOW.search(name))


def focus_on(names: Iterable[str]) -> str:
    """Return a regular expression for exactly these specs.

    It has one anchor for all: with one for each name, the suite takes seconds longer to start.
    """
    escaped = (re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", name) for name in names)
    return f"^{_SUITE_NAME} (?:{'|'.join(escaped)})$"
