"""The layer of Python: conda-forge's build, without what only developers need.

It finds its libraries relative to itself. Two paths are compiled in: that of the time zones, which
is replaced here, and that of OpenSSL's files, which `files/environment.sh` overrides.
"""

from __future__ import annotations

import json
import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist.architectures import ARCHITECTURES, GLIBC
from tools.dist.components import Component, add_licence_texts, record_components
from tools.dist.elf import elf_files, find_needed_libraries, strip
from tools.dist.layers import HERE, copy_file, ensure_layer, regular_files, remove_matching, run

if TYPE_CHECKING:
    from tools.dist.architectures import Architecture

VERSION: Final = "3.15"
EXECUTABLE: Final = f"python/bin/python{VERSION}"
STANDARD_LIBRARY: Final = f"python/lib/python{VERSION}"
SITE_PACKAGES: Final = f"{STANDARD_LIBRARY}/site-packages"

_COMPILED_PREFIX: Final = "/opt/decube/current/python"
"""OpenSSL reads its configuration below it, so only root may be able to create it."""
_CHANNEL: Final = ("--override-channels", "--channel", "conda-forge")
_UNUSED_MODULES: Final = (
    *("site-packages", "config-*", "ensurepip", "idlelib", "pydoc_data", "test", "venv"),
    *("_pyrepl", "curses", "dbm", "sqlite3", "tkinter", "turtle*", "*.orig", "*_conda_*"),
    *(f"lib-dynload/{name}*" for name in ("_curses", "_sqlite3", "_tkinter", "readline")),
    *(f"lib-dynload/{name}*" for name in ("_test", "_ctypes_test", "_xx", "xx")),
    "**/__pycache__",
)
_MACHINE_LIBRARIES: Final = ("lib/libgcc_s.*", "lib/libstdc++.*")
"""The manylinux standard lets wheels expect them on every machine."""
_TIME_ZONE_PATH: Final = """
import sys
build_time_vars["TZPATH"] = f"/usr/share/zoneinfo:{sys.prefix}/share/zoneinfo"
"""


def ensure_interpreter(architecture: Architecture) -> Path:
    """Return the layer with `python/`, without packages and bytecode."""
    lock = _lock_file(architecture)

    def build(layer: Path) -> None:
        with tempfile.TemporaryDirectory() as scratch:
            prefix = Path(scratch, "python")
            options = ("--platform", architecture.conda, "--relocate-prefix", _COMPILED_PREFIX)
            create = ("create", "--yes", "--always-copy", "--no-pyc", "--prefix", prefix)
            run("micromamba", *create, *options, "--file", lock)
            _copy_runtime(prefix, layer)
            _record_packages(prefix, layer)
        strip(elf_files(layer), architecture)

    return ensure_layer(f"python-{architecture.name}", [lock, Path(__file__)], build)


def _copy_runtime(prefix: Path, layer: Path) -> None:
    python = layer / "python"
    copy_file(prefix / f"bin/python{VERSION}", layer / EXECUTABLE)
    shutil.copytree(prefix / f"lib/python{VERSION}", layer / STANDARD_LIBRARY)
    remove_matching(layer / STANDARD_LIBRARY, _UNUSED_MODULES)
    remove_matching(prefix, _MACHINE_LIBRARIES)
    for name, library in find_needed_libraries(elf_files(python), [prefix / "lib"]).items():
        copy_file(library, python / "lib" / name)
    copy_file(prefix / "ssl/cacert.pem", python / "ssl/cacert.pem")
    shutil.copytree(prefix / "share/zoneinfo", python / "share/zoneinfo")
    remove_matching(python / "share/zoneinfo", ["build"])
    for settings in (layer / STANDARD_LIBRARY).glob("_sysconfigdata_*.py"):
        settings.write_text(settings.read_text() + _TIME_ZONE_PATH)
    # This also keeps the packages in a user's home directory out of all subprocesses.
    (python / "pyvenv.cfg").write_text("include-system-site-packages = false\n")


def _record_packages(prefix: Path, layer: Path) -> None:
    """Record the conda packages of which the layer has a file."""
    components = []
    for file in (prefix / "conda-meta").glob("*.json"):
        package = json.loads(file.read_text())
        if any((layer / "python" / path).exists() for path in package["files"]):
            about = Path(package["extracted_package_dir"], "info")
            licence = json.loads((about / "index.json").read_text())["license"]
            components.append(
                Component(package["name"], package["version"], licence, package["url"])
            )
            add_licence_texts(layer, "python", package["name"], regular_files(about / "licenses"))
    record_components(layer, "python", components)


def update_locks() -> None:
    """Pin the newest patch release of Python, and its libraries."""
    for architecture in ARCHITECTURES.values():
        with tempfile.TemporaryDirectory() as scratch:
            solve = ("create", "--dry-run", "--json", "--prefix", Path(scratch, "python"))
            wanted = ("--platform", architecture.conda, *_CHANNEL, f"python={VERSION}")
            plan = run("micromamba", *solve, *wanted, variables={"CONDA_OVERRIDE_GLIBC": GLIBC})
        packages = json.loads(plan)["actions"]["LINK"]
        lines = sorted(f"{each['url']}#{each['sha256']}\n" for each in packages)
        header = "# Generated by `python -m tools.dist --update-locks`.\n@EXPLICIT\n"
        _lock_file(architecture).write_text(header + "".join(lines))


def _lock_file(architecture: Architecture) -> Path:
    return HERE / "locks" / f"conda-{architecture.name}.txt"
