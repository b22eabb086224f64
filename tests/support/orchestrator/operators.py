"""A lab in which third-party operators run as pods, with images of `tools/peers/operators`."""

from __future__ import annotations

import json
import os
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest
from tests.support.no_metadata import NO_METADATA
from tests.support.tools import ROOT
from tests.support.waiting import wait_until
from tools.conformance.images import add_program_image
from tools.conformance.lab import Lab
from tools.conformance.machines import LabError
from tools.dist.layers import run

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from tools.conformance.image_store import Entries

MARKS: Final = [
    pytest.mark.slow,
    pytest.mark.timeout(3600),
    pytest.mark.requires("root", "go", "operators", "kubectl", "busybox", "ip", "nft", "conntrack"),
]
WAIT_S_MAX: Final = 600
TIMEOUT: Final = f"--timeout={WAIT_S_MAX}s"


def module_directory(module: str) -> Path:
    """Return the source of a pinned Go module, which has its manifests."""
    found = run("go", "mod", "download", "-json", module, cwd=ROOT / "tools/peers/operators")
    return Path(json.loads(found)["Dir"])


def add_image(
    name: str, files: Mapping[str, Path], top: Entries | None = None, *, entrypoint: str = ""
) -> None:
    """Add an image that does not run as root, and whose cloud libraries ask no metadata service.

    The entry point is by default the first file.
    """
    variables = {"PATH": "/usr/local/bin:/usr/bin:/bin", **NO_METADATA}
    config = {
        "Entrypoint": [entrypoint or next(iter(files))],
        "Env": [f"{variable}={value}" for variable, value in variables.items()],
        "User": "65534:65534",
    }
    add_program_image(name, files, config, top)


class OperatorLab(Lab):
    """A lab with the commands of a cluster's administrator."""

    def kubectl(self, *arguments: str | Path) -> str:
        """Run kubectl, and return its output."""
        return self.control.run("kubectl", *arguments)

    def get(self, *arguments: str) -> dict[str, Any]:
        """Return an object or a list."""
        return dict(json.loads(self.kubectl("get", *arguments, "--output=json")))

    def apply(self, *arguments: str | Path) -> None:
        """Apply manifests. A webhook can reject them for a while after its pod is ready."""
        command = ("apply", "--server-side", *arguments)
        self.wait_until(lambda: self.kubectl(*command), "the manifests are accepted")

    def wait_for(self, condition: str, *objects: str) -> None:
        """Wait until objects exist, and meet a condition of `kubectl wait`."""
        self.kubectl("wait", "--for=create", TIMEOUT, *objects)
        self.kubectl("wait", f"--for={condition}", TIMEOUT, *objects)

    def wait_until(self, holds: Callable[[], object], what: str) -> None:
        """Wait for a state. Until then, commands may fail."""
        failures: list[LabError] = []

        def holds_without_failure() -> object:
            failures.clear()
            try:
                return holds()
            except LabError as error:
                failures.append(error)
                return False

        try:
            wait_until(holds_without_failure, what, WAIT_S_MAX)
        except AssertionError as timeout:
            raise timeout from next(iter(failures), None)

    def save_state(self) -> None:
        """Add the pods, their logs and the events to the lab's logs."""
        self.kubectl("cluster-info", "dump", "-A", f"--output-directory={self.logs / 'cluster'}")


@contextmanager
def operator_lab(name: str, node_count: int = 2) -> Iterator[OperatorLab]:
    """Run a lab with the nodes `node-1` and so on."""
    nodes = [f"node-{number + 1}" for number in range(node_count)]
    lab = OperatorLab(f"{name}-{os.getpid()}", nodes, has_e2e_images=False)
    with lab.started():
        try:
            yield lab
        finally:
            with suppress(LabError):
                lab.save_state()
