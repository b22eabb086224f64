"""A copy of the package that real processes run from, and that a test replaces under them."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from tests.support.tools import ROOT

if TYPE_CHECKING:
    from pathlib import Path


class PackageCopy:
    """The package in a directory, as an installer leaves it. Processes need `environment`."""

    def __init__(self, site: Path) -> None:
        self._site = site
        self.environment = {"PYTHONPATH": str(site)}
        shutil.copytree(ROOT / "src/decube", site / "decube")
        self._write_record("running")

    def replace(self) -> None:
        """Install a version that has none of today's modules."""
        shutil.rmtree(self._site)
        (self._site / "decube").mkdir(parents=True)
        (self._site / "decube/__init__.py").touch()
        self._write_record("next")

    def _write_record(self, digest: str) -> None:
        (metadata := self._site / "decube-0.1.0.dist-info").mkdir()
        (metadata / "RECORD").write_text(f"decube/__init__.py,sha256={digest},0\n")
