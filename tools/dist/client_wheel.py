"""Builds `decube-client`: the command line as a pure Python wheel, for pipx and uvx.

It has the modules of the full package without the Rust core, the files that only servers pass on,
and the libraries of servers. docs/internals/design/0063-client-package.md gives the reasons.
"""

from __future__ import annotations

import base64
import hashlib
import re
import sys
import tomllib
import zipfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT: Final = Path(__file__).resolve().parents[2]
LIBRARIES: Final = (
    "cyclopts",
    "httptools",
    "msgspec",
    "python-socks",
    "PyYAML",
    "rich",
    "structlog",
)
"""The dependencies that client commands need. Each has wheels for macOS and Windows."""

_LEFT_OUT: Final = re.compile(
    r"__pycache__|\.(so|pyi)$|/py\.typed$"
    r"|^decube/manual/(markdown|site)/"
    r"|^decube/(kube/schema/openapi|serving/rest/static|web/libraries|web/pages)/(?!.*\.py$)"
)
_WHEEL: Final = "Wheel-Version: 1.0\nGenerator: decube\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_DESCRIPTION: Final = """The client commands of DeCube, a small cluster for containers and jobs.

Install it with pipx, or run it with uvx. `decube manual client` shows how to reach a cluster.
"""


def build_client_wheel(output: Path) -> Path:
    """Build the wheel into a directory, and return its path. The build is reproducible."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    name = f"decube_client-{project['version']}"
    files = dict(_package_files())
    files |= {f"{name}.dist-info/{path}": content for path, content in _metadata_files(project)}
    record = f"{name}.dist-info/RECORD"
    lines = [f"{path},sha256={_digest(data)},{len(data)}\n" for path, data in files.items()]
    files[record] = "".join([*lines, f"{record},,\n"]).encode()
    output.mkdir(parents=True, exist_ok=True)
    wheel = output / f"{name}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)  # has a fixed time
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return wheel


def _package_files() -> Iterator[tuple[str, bytes]]:
    source = ROOT / "src"
    for file in sorted(source.glob("decube/**/*")):
        path = file.relative_to(source).as_posix()
        if file.is_file() and not _LEFT_OUT.search(path):
            yield path, file.read_bytes()
    # From the source, as `tools/manual.py` copies them: the client does not need the built site.
    for page in sorted((*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"))):
        yield f"decube/manual/markdown/{page.relative_to(ROOT).as_posix()}", page.read_bytes()


def _metadata_files(project: dict[str, Any]) -> Iterator[tuple[str, bytes]]:
    requirements = {re.split(r"[^\w.-]", text)[0]: text for text in project["dependencies"]}
    headers = [
        "Metadata-Version: 2.4",
        "Name: decube-client",
        f"Version: {project['version']}",
        "Summary: The client commands of DeCube, without the server",
        f"License-Expression: {project['license']}",
        "License-File: LICENSE",
        f"Requires-Python: {project['requires-python']}",
        *(f"Requires-Dist: {requirements[name]}" for name in LIBRARIES),
        "Description-Content-Type: text/markdown",
    ]
    yield "METADATA", "\n".join([*headers, "", _DESCRIPTION]).encode()
    yield "WHEEL", _WHEEL.encode()
    yield (
        "entry_points.txt",
        f"[console_scripts]\ndecube = {project['scripts']['decube']}\n".encode(),
    )
    yield "licenses/LICENSE", (ROOT / "LICENSE").read_bytes()


def _digest(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()


if __name__ == "__main__":
    print(build_client_wheel(Path(sys.argv[1])))
