"""controller-runtime's own suites pass with the stand-ins of `decube dev envtest-assets`."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest
from tests.support.cli import Cli
from tests.support.tools import ROOT, require

MODULE = "sigs.k8s.io/controller-runtime"


@pytest.mark.slow  # three minutes
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("package", ["cache", "client", "controller/controllerutil", "envtest"])
def test_a_suite_of_controller_runtime_passes(package: str, tmp_path: Path) -> None:
    program = require("controller-runtime's suites") / f"{Path(package).name}.test"
    source = subprocess.check_output(
        [require("go"), "list", "-f", "{{.Dir}}", f"{MODULE}/pkg/{package}"],
        cwd=ROOT / "tools" / "peers" / "controller_runtime",
        text=True,
    )
    cli = Cli(reason="it needs no server")
    assets = cli("dev", "envtest-assets", str(tmp_path / "assets")).stdout.strip()
    done = subprocess.run(
        # The skipped specs start no control plane.
        [program, "-ginkgo.no-color", "-ginkgo.skip=download binaries"],
        cwd=source.strip(),  # for its `testdata`
        env={**os.environ, "KUBEBUILDER_ASSETS": assets, "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr
    assert re.search(r"SUCCESS! -- [1-9]\d+ Passed", done.stdout)
