"""The command `decube` of the release a9347073: that commit's Python code, with today's Rust."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

from tests.support.tools import ROOT, uv_program

if TYPE_CHECKING:
    from pathlib import Path

COMMIT = "a9347073"
PROGRAM = """#!{python}
import sys
sys.path.insert(0, "{source}")
from decube.cli import main
assert main.__file__.startswith("{source}")
for newer in set(sys.argv) & {{"--registries", "--images-dir"}}:
    del sys.argv[(index := sys.argv.index(newer)) : index + 2]
main.main()
"""


def extract_old_program(directory: Path) -> Path:
    """Unpack the release into a directory, and return its command."""
    extract = f"git archive {COMMIT} src/decube | tar --extract --directory {directory}"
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
    """Install the CEL library of an unpacked release, and return what its CEL process needs."""
    source = directory / "src"
    install = ["pip", "install", "--quiet", "--no-deps", "cel-expr-python==0.1.4"]
    subprocess.run(
        [uv_program(), *install, "--python", sys.executable, "--target", source], check=True
    )
    return {"PYTHONPATH": str(source)}
