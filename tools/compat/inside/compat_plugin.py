"""The pytest plugin in a release's run: it selects tests, and records what each one did.

`--compat-plan` names a JSON file with `root` (today's tree), `results` (the file that gets a line
for each test), `excluded` (patterns of ids), `done` (ids), and `only` (ids, or null for all).
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Final

import compat_internals
import pytest

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator


_PYTHON_API: Final = re.compile(
    r"^ *from decube(\.db|\.pytest_plugin| import db)|decube_cluster", re.MULTILINE
)
_GUIDES: Final = "integration/tour/"
_ERROR_END_CHARACTERS: Final = 3000
_FREE_BYTES_MIN: Final = 2 << 30


class Recorder:
    """Knows which tests and fixtures start today's product."""

    def __init__(self, plan: dict[str, Any]) -> None:
        self.plan = plan
        self._starts = 0
        self._fixtures_with_product: set[object] = set()
        self._reports: list[pytest.TestReport] = []
        self._uses_internals = False

    def count_starts(self, command: Path) -> None:
        """Count the processes of the command, and the shells that have it on their `PATH`."""
        initialize = subprocess.Popen.__init__

        def counted(
            process: subprocess.Popen[Any], args: object, *rest: object, **options: object
        ) -> None:
            path = (options.get("env") or {}).get("PATH", "")
            is_named = re.search(
                rf"{re.escape(str(command))}|'-m', 'decube'|decube\.cli", str(args)
            )
            self._starts += bool(is_named or str(command.parent) in path)
            initialize(process, args, *rest, **options)

        subprocess.Popen.__init__ = counted

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Select by the plan. The runner, not the release, decides what runs a second time."""
        excluded = re.compile("|".join(self.plan["excluded"]))
        done, only = set(self.plan["done"]), self.plan["only"]
        items[:] = [
            item
            for item in items
            if not excluded.search(name := _name(item.nodeid))
            and (name.startswith(_GUIDES) or not item.get_closest_marker("slow"))
            and name not in done
            and (only is None or name in only)
        ]
        for item in items:
            item.own_markers[:] = [mark for mark in item.own_markers if mark.name != "flaky"]

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Record a file that cannot be imported."""
        if report.failed:
            self._uses_internals = _is_internal(report)
            self._record(report.nodeid, [report], has_product=False)

    @pytest.hookimpl(optionalhook=True)
    def pytest_handlecrashitem(self, crashitem: str, report: pytest.TestReport) -> None:
        """Record a test whose process died, which would otherwise be missing from the results."""
        self._uses_internals = False
        self._record(crashitem, [report], has_product=False)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: object) -> Generator[None, object, object]:
        """Remember the shared fixtures whose later tests use the product without starting it."""
        before = self._starts
        try:
            return (yield)
        finally:
            if self._starts > before and fixturedef.argname != "_todays_product":
                self._fixtures_with_product.add(fixturedef)
            else:
                self._starts = before

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Keep the report of each phase. Internals in the teardown do not change the result."""
        report = yield
        if not (report.when == "teardown" and _is_internal(report)):
            self._reports.append(report)
            self._uses_internals |= _is_internal(report)
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Function) -> Generator[None, object, object]:
        """Record a test."""
        self._starts = 0
        self._reports.clear()
        self._uses_internals = False
        compat_internals.uses.clear()
        result = yield
        fixtures = {found[-1] for found in item._fixtureinfo.name2fixturedefs.values()}  # noqa: SLF001 - pytest has no public way
        has_product = self._starts or fixtures & self._fixtures_with_product
        self._record(item.nodeid, self._reports, has_product=has_product or _uses_api(item.path))
        return result

    def _record(self, nodeid: str, reports: list[Any], *, has_product: object) -> None:
        error = "\n".join(report.longreprtext for report in reports if not report.passed)
        if any(report.failed for report in reports):
            outcome = "internals" if self._uses_internals else "failed"
        elif any(report.skipped for report in reports):
            outcome = "skipped"
        else:
            outcome = "passed" if has_product else "no product"
        seconds = round(sum(getattr(report, "duration", 0) for report in reports), 2)
        if len(error) > 2 * _ERROR_END_CHARACTERS:
            error = f"{error[:_ERROR_END_CHARACTERS]}\n...\n{error[-_ERROR_END_CHARACTERS:]}"
        line = {"test": _name(nodeid), "outcome": outcome, "seconds": seconds, "error": error}
        with Path(self.plan["results"]).open("ab", buffering=0) as results:
            results.write(json.dumps(line).encode() + b"\n")


def _is_internal(report: pytest.TestReport | pytest.CollectReport) -> bool:
    """Return whether the phase that has just ended failed after a use of internals."""
    is_named = compat_internals.InternalsError.__name__ in report.longreprtext
    return report.failed and (is_named or bool(compat_internals.uses))


def _name(nodeid: str) -> str:
    return nodeid.removeprefix("tests/")


@cache
def _uses_api(module: Path) -> bool:
    return bool(_PYTHON_API.search(module.read_text()))


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option."""
    parser.addoption("--compat-plan", type=Path)


def pytest_configure(config: pytest.Config) -> None:
    """Adapt the release's support code, whose directory pytest has put on the path by now."""
    import compat_servers  # noqa: PLC0415
    from tools.servers import DECUBE  # noqa: PLC0415

    compat_servers.install()
    recorder = Recorder(json.loads(config.getoption("--compat-plan").read_text()))
    recorder.count_starts(DECUBE)
    config.pluginmanager.register(recorder, "compat-recorder")


@pytest.fixture(autouse=True)
def _free_disk(tmp_path: Path) -> Iterator[None]:
    """Remove the directory of a failed test too: many fail, and each server reserves 128 MiB."""
    if shutil.disk_usage(tmp_path).free < _FREE_BYTES_MIN:
        pytest.exit(f"the disk of {tmp_path} is almost full")
    yield
    shutil.rmtree(tmp_path, ignore_errors=True)


@pytest.fixture(scope="session", autouse=True)
def _todays_product(pytestconfig: pytest.Config, warm_starts: object) -> None:  # noqa: ARG001 - it comes first
    _check_product(Path(pytestconfig.pluginmanager.get_plugin("compat-recorder").plan["root"]))


@cache  # Some releases set up all fixtures again after a failure.
def _check_product(root: Path) -> None:
    """Check that the release's own way to start a server, and its imports, lead to today's code."""
    from tools.servers import DECUBE, NodeProcess  # noqa: PLC0415

    import decube.db  # noqa: PLC0415

    with TemporaryDirectory() as directory, NodeProcess(Path(directory)) as server:
        server.ensure_started()
        mapped = re.findall(
            r"/\S*/decube\w*/_native\S*", Path(f"/proc/{server.pid}/maps").read_text()
        )
    package = root / "src" / "decube"
    if not (
        DECUBE.samefile(root / ".venv" / "bin" / "decube")
        and {Path(file).parent for file in mapped} == {package}
        and Path(decube.db.__file__).is_relative_to(package)
    ):
        pytest.exit(f"this is not today's product: {DECUBE}, {mapped}, {decube.db.__file__}")
