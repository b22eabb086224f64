"""Unpacks a release from git's history so that its tests can reach only today's product.

- `.venv` and `src/decube` are links to today's, so `decube` is today's command and package.
- `src/decube_released` is the release's package without its core, for its clients and gRPC stubs.
- `.venv-tests` has the release's pinned packages, and runs its tests.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Final

from tools.servers import ROOT

TREES: Final = ROOT / "target" / "compat"
_INSIDE: Final = Path(__file__).with_name("inside")
_REPLACED: Final = {
    "src/decube_released/_native.py": _INSIDE / "missing_core.py",
    "src/decube_released/cli/main.py": _INSIDE / "command.py",
    "tests/conformance/tables/conftest.py": _INSIDE / "table_fixtures.py",
    "tests/support/directories.py": ROOT / "tests/support/directories.py",
    "tests/support/warm_start.py": ROOT / "tests/support/warm_start.py",
    "tools/signals.py": ROOT / "tools/signals.py",
}
_PROGRAMS: Final = ("tools/peers/*", "tools/web/node_modules", ".tools", ".venv", "src/decube")
_IMPORT: Final = r"""(\bfrom |^ *import |\b(?:setattr|patch|import_module|files)\(\s*")decube\b"""
_PUBLIC: Final = (
    r"(?:\.db|\.db\.sync|\.pytest_plugin) import|\.db$| import db\b|\.cli\.main import main"
)
# Tests of tables took these from an internal module, but must catch those of today.
_ERRORS_OF_TABLES: Final = (
    r"from decube\.kit\.errors import(?=(?:,? (?:Closed|Denied|Invalid|Unavailable))+\n)"
)


class MissingHistoryError(Exception):
    """The clone does not have the commit of a release."""


def require_history(release: str) -> None:
    """Raise unless git has the commit."""
    exists = ["git", "cat-file", "-e", f"{release}^{{commit}}"]
    if (
        not shutil.which("git")
        or subprocess.run(exists, cwd=ROOT, capture_output=True, check=False).returncode
    ):
        raise MissingHistoryError(
            f"the tests of {release} come from git's history, which this copy does not have: "
            "run `git fetch --unshallow`, or use a full clone"
        )


def python_of(tree: Path) -> Path:
    """Return the interpreter that runs the tests of a release."""
    return tree / ".venv-tests" / "bin" / "python"


def prepare(release: str) -> Path:
    """Return the tree of a release, which is unpacked again only if this module has changed."""
    tree = TREES / release
    stamp = tree / ".prepared"
    version = hashlib.sha256(Path(__file__).read_bytes() + f"{ROOT} {sys.version}".encode())
    if not stamp.exists() or stamp.read_text() != version.hexdigest():
        shutil.rmtree(tree, ignore_errors=True)
        tree.mkdir(parents=True)
        _unpack(release, tree)
        _install_packages(tree)
        stamp.write_text(version.hexdigest())
    for pattern in _PROGRAMS:
        for path in ROOT.glob(pattern):
            if not (link := tree / path.relative_to(ROOT)).exists() and link.parent.is_dir():
                link.unlink(missing_ok=True)
                link.symlink_to(path)
    return tree


def rename_imports(source: str, *, keeps_public: bool) -> str:
    """Let code import the release's package, except for the public modules if they are kept."""
    if keeps_public and "from decube.db import" in source:
        source = re.sub(_ERRORS_OF_TABLES, "from decube.db import", source)
    pattern = _IMPORT + (f"(?!{_PUBLIC})" if keeps_public else "")
    renamed = re.sub(pattern, r"\1decube_released", source, flags=re.MULTILINE)
    return renamed.replace("import decube_released\n", "import decube_released as decube\n")


def _unpack(release: str, tree: Path) -> None:
    archive = subprocess.run(["git", "archive", release], cwd=ROOT, capture_output=True, check=True)
    subprocess.run(["tar", "--extract"], input=archive.stdout, cwd=tree, check=True)
    (tree / "src/decube").rename(tree / "src/decube_released")
    for directory in ("src", "tests", "tools"):
        for module in (tree / directory).rglob("*.py"):
            module.write_text(rename_imports(module.read_text(), keeps_public=directory != "src"))
    for module in (tree / "tests/support").rglob("bare_machine.py"):
        # Otherwise later tests would find the pods of this machine, and take its containerd.
        private = "var/lib/containerd var/lib/decube-containerd "
        module.write_text(module.read_text().replace("var/lib/containerd ", private))
    for name, replacement in _REPLACED.items():
        if (path := tree / name).parent.is_dir():
            path.unlink(missing_ok=True)
            path.symlink_to(replacement)


def _install_packages(tree: Path) -> None:
    venv = python_of(tree).parents[1]
    uv = shutil.which("uv") or ROOT / ".tools" / "uv" / "bin" / "uv"
    sync = [uv, "sync", "--quiet", "--frozen", "--no-install-project", "--all-extras"]
    command = ["env", f"UV_PROJECT_ENVIRONMENT={venv}", *sync, "--python", sys.executable]
    subprocess.run(command, cwd=tree, check=True)
    (packages,) = venv.glob("lib/python*/site-packages")
    # Today's packages come last, for what today's `decube.db` needs and the release did not have.
    paths = (ROOT / "src", tree / "src", _INSIDE, sysconfig.get_path("purelib"))
    (packages / "compat.pth").write_text("".join(f"{path}\n" for path in paths))
