"""What a check is, what it finds, and how checks run.

A check is a generator of results. All run at once, each in a thread, so the whole run takes as long
as the slowest. A check that fails or hangs becomes a finding, and never hides the others.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.text import join_abbreviated

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from decube.doctor.target import Target
    from decube.model.problems import Problem

Severity = Literal["ok", "skipped", "warning", "error"]
_NAMES_MAX: Final = 5


class Result(NamedTuple):
    """One observation of a check. Warnings and errors have a remedy."""

    severity: Severity
    message: str
    remedy: str = ""


class Check(NamedTuple):
    """A check with a name like `machine/disk`, and the machines to which it applies."""

    name: str
    run: Callable[[Target], Iterable[Result]]
    applies: Callable[[Target], object] = lambda _target: True

    @property
    def area(self) -> str:
        """The first part of the name."""
        return self.name.partition("/")[0]


class Finding(msgspec.Struct, frozen=True):
    """A result, with the name of its check."""

    check: str
    severity: Severity
    message: str
    remedy: str = ""


def select_checks(checks: Sequence[Check], names: Sequence[str]) -> list[Check]:
    """Return the checks with these names or areas; all without any. Raises `Invalid`."""
    areas = dict.fromkeys(check.area for check in checks)
    for name in names:
        if name not in areas and all(name != check.name for check in checks):
            raise Invalid(
                f'there is no check "{name}"',
                field="checks",
                hint=f"name an area ({', '.join(areas)}), or one check such as cluster/nodes",
            )
    return [check for check in checks if not names or {check.name, check.area} & set(names)]


def run_checks(checks: Iterable[Check], target: Target, timeout_s: float) -> list[Finding]:
    """Run the checks that apply to a machine, and return their findings in the same order."""
    clock = SystemClock()
    deadline_s = clock.monotonic_s() + timeout_s
    running = [_RunningCheck(check, target) for check in checks if check.applies(target)]
    findings = []
    for check in running:
        check.thread.join(max(0.0, deadline_s - clock.monotonic_s()))
        is_late = check.thread.is_alive()
        results = list(check.results)
        if is_late:
            remedy = "--timeout waits longer; the machine may be overloaded, or a disk may hang"
            results.append(Result("warning", f"the check did not end in {timeout_s:g} s", remedy))
        findings += [Finding(check.name, *result) for result in results]
    return findings


def result_of(problem: Problem) -> Result:
    """Convert a problem that a rule of the server has found."""
    return Result(problem.severity, problem.message, problem.next_step)


def ok_unless(problems: Iterable[Result], message: str) -> Iterator[Result]:
    """Yield the problems, or one result that says what is fine."""
    is_fine = True
    for problem in problems:
        is_fine = False
        yield problem
    if is_fine:
        yield Result("ok", message)


def join_names(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the others."""
    return join_abbreviated(names, _NAMES_MAX)


class _RunningCheck:
    """A check in a daemon thread, which does not delay the exit if it hangs."""

    def __init__(self, check: Check, target: Target) -> None:
        self.name = check.name
        self.results: list[Result] = []
        self.thread = threading.Thread(
            target=self._collect, args=(check, target), name=check.name, daemon=True
        )
        self.thread.start()

    def _collect(self, check: Check, target: Target) -> None:
        try:
            for result in check.run(target):
                self.results.append(result)
        except PermissionError as error:
            self.results.append(Result("skipped", f"only root can read {error.filename}"))
        except Exception as error:  # noqa: BLE001 - the root of a thread
            remedy = "fix the other findings, and run `decube doctor` again"
            self.results.append(Result("warning", f"cannot check: {describe(error)}", remedy))


def describe(error: Exception) -> str:
    """Return the reason of any error in one line."""
    if isinstance(error, DecubeError):
        return error.message
    if isinstance(error, OSError):
        return ": ".join(filter(None, (str(error.filename or ""), system_reason(error))))
    return repr(error)
