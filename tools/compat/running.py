"""Runs pytest in the tree of a release, and keeps the results in `target/compat/RELEASE.jsonl`."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Final, NamedTuple

from tests.support.no_metadata import NO_METADATA

from tools.compat.tree import TREES, python_of
from tools.servers import ROOT
from tools.signals import restore_signals

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

_OPTIONS: Final = (
    *("-q", "--tb=short", "--no-summary", "--no-header", "--continue-on-collection-errors"),
    *("-p", "compat_plugin", "-p", "tests.support.warm_start"),
    *("-p", "no:cacheprovider", "-p", "no:faker", "-p", "no:schemathesis"),
    *("-p", "tests.support.directories"),
    # A socket that one test left open would fail whichever test collects it.
    *("-W", "ignore::ResourceWarning", "-W", "ignore::pytest.PytestUnraisableExceptionWarning"),
)
# Old support code does not know what today's agents do to a machine. So it gets only a loopback
# interface, a read-only /etc and empty directories for state, and its processes end with the run.
_ISOLATE: Final = """
ip link set lo up
ip address add 198.51.100.1/32 dev lo  # kube-apiserver needs an address with a default route
ip route add default dev lo
mount --bind -o ro /etc /etc
for path in /run /var/lib /var/log; do mount -t tmpfs private $path; done
"$@"
exit  # Without this line, bash would exec the command, and nothing would reap orphans.
"""
_ISOLATED: Final = (
    *("unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"),
    *("bash", "-ec", _ISOLATE, "isolated"),
)
_RAN: Final = (0, 1, 5)
"""pytest's exit codes for passed tests, failed tests and no tests."""


class RunError(Exception):
    """pytest did not run the tests."""


class Result(NamedTuple):
    """What a test did: `passed`, `failed`, `skipped`, `internals` or `no product`."""

    test: str
    outcome: str
    seconds: float
    error: str

    @property
    def line(self) -> int:
        """The outermost line of the test's file in the traceback, or 0 if there is none."""
        file = re.escape(self.test.partition("::")[0])
        found = re.search(rf'{file}(?::|", line )(\d+)', self.error)
        return int(found[1]) if found else 0


def results_file(release: str) -> Path:
    """Return the file with a line for each test that has run."""
    return TREES / f"{release}.jsonl"


def read_results(release: str) -> dict[str, Result]:
    """Return the last result of each test."""
    file = results_file(release)
    lines = file.read_text().splitlines() if file.exists() else []
    return {result.test: result for result in (Result(**json.loads(line)) for line in lines)}


def forget_results(release: str, names: Collection[str]) -> None:
    """Remove the results of some tests or files."""
    kept = [
        json.dumps(result._asdict()) + "\n"
        for test, result in read_results(release).items()
        if test not in names and test.partition("::")[0] not in names
    ]
    results_file(release).write_text("".join(kept))


def run_tests(  # noqa: PLR0913 - by name
    tree: Path,
    files: Sequence[str],
    *,
    excluded: Sequence[str],
    processes: int,
    done: Collection[str] = (),
    only: Collection[str] | None = None,
    is_cold: bool = False,
) -> None:
    """Run the tests of some files, and append their results."""
    plan = {
        "root": str(ROOT),
        "results": str(results_file(tree.name)),
        "excluded": excluded,
        "done": list(done),
        "only": None if only is None else list(only),
    }
    with TemporaryDirectory(prefix="compat-") as scratch:
        Path(scratch, "plan.json").write_text(json.dumps(plan))
        command = [python_of(tree), "-m", "pytest", *_OPTIONS, f"--basetemp={scratch}/t"]
        command += [f"--compat-plan={scratch}/plan.json", *(f"tests/{file}" for file in files)]
        command += ["-n", str(processes), "--dist=loadfile"] if processes > 1 else []
        environment = _environment(Path(scratch)) | ({"TEST_COLD_START": "1"} if is_cold else {})
        sys.stdout.flush()
        ended = subprocess.run(
            [*_isolation(), *command],
            cwd=tree,
            env=environment,
            check=False,
            preexec_fn=restore_signals,
        )
    if ended.returncode not in _RAN:
        raise RunError(f"pytest ended with {ended.returncode} in {tree}")


def _environment(scratch: Path) -> dict[str, str]:
    """Return variables with which no test reaches the user's cluster, login or cloud."""
    dropped = ("DECUBE_", "KUBECONFIG", "PYTHON", "PYTEST_", "VIRTUAL_ENV")
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(dropped)},
        **NO_METADATA,
        # A server's default would limit the cgroup of all pods, which no namespace separates.
        "DECUBE_SYSTEM_RESERVED": "memory=0,pid=0",
        "XDG_CONFIG_HOME": str(scratch / "config"),
        "DBUS_SYSTEM_BUS_ADDRESS": "unix:path=/nonexistent",
        "GRPC_ENABLE_FORK_SUPPORT": "false",
    }


def _isolation() -> Sequence[str]:
    """Return the wrapper of the run. Without root there is none, and tests of nodes are skipped."""
    if os.geteuid() != 0:
        return ()
    tried = subprocess.run([*_ISOLATED, "true"], capture_output=True, text=True, check=False)
    if tried.returncode != 0:
        raise RunError(
            f"as root, old tests run only in namespaces: {tried.stderr.strip()}; "
            "install iproute2, or run them as another user"
        )
    return _ISOLATED
