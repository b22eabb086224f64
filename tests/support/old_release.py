"""The command `decube` of an earlier release: that commit's Python code, with today's Rust."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

from tests.support.tools import ROOT, require, uv_program

if TYPE_CHECKING:
    from pathlib import Path

COMMIT = "a9347073"
"""It only writes data for today's programs, and never runs beside them."""
OLDEST_MIXED = "148d583ca"
"""0.7.0, from which a rolling upgrade works."""
PROGRAM = """#!{python}
import sys
sys.path.insert(0, "{source}")
from decube.cli import main
assert main.__file__.startswith("{source}")
for newer in set(sys.argv) & {{"--registries", "--images-dir"}}:
    del sys.argv[(index := sys.argv.index(newer)) : index + 2]
main.main()
"""


def extract_old_program(directory: Path, commit: str = COMMIT) -> Path:
    """Unpack a release into a directory, and return its command."""
    extract = f"git archive {commit} src/decube | tar --extract --directory {directory}"
    subprocess.run(["bash", "-o", "pipefail", "-c", extract], cwd=ROOT, check=True)
    for module in ROOT.glob("src/decube/_native*.so"):
        (directory / "src/decube" / module.name).symlink_to(module)
    # Its executor needs `posix_spawn` with `setsid`, which portable builds of Python lack.
    for module in directory.glob("src/decube/parts/jobs/executor/**/*.py"):
        module.write_text(module.read_text().replace("setsid=True", "setpgroup=0"))
    program = directory / "decube"
    program.write_text(PROGRAM.format(python=sys.executable, source=directory / "src"))
    program.chmod(0o755)
    return program


def old_cel_environment(directory: Path) -> dict[str, str]:
    """Install the CEL library of an unpacked release, and return what its CEL process needs.

    The library has no build for today's Python, so that process gets an older one.
    """
    source, python = directory / "src", directory / "python/bin/python"
    create = ["create", "--yes", "--quiet", "--channel", "conda-forge", "python=3.14"]
    subprocess.run([require("micromamba"), *create, "--prefix", python.parents[1]], check=True)
    packages = ["cel-expr-python==0.1.4", "google-re2", "msgspec", "protobuf", "structlog"]
    install = ["pip", "install", "--quiet", "--python", python, *packages]
    subprocess.run([uv_program(), *install], check=True)
    (starter,) = source.rglob("rule_process.py")
    starter.write_text(starter.read_text().replace("sys.executable", repr(str(python))))
    return {"PYTHONPATH": str(source)}
