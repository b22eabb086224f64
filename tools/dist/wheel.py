"""Builds the wheel for an old glibc, and adds it to a release."""

from __future__ import annotations

import json
import os
import sys
import zipfile
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools import web_libraries
from tools.dist import interpreter
from tools.dist.architectures import MANYLINUX
from tools.dist.components import (
    LICENCES,
    Component,
    add_licence_texts,
    find_licence_texts,
    identify_licence,
    record_components,
)
from tools.dist.layers import CACHE, ROOT, locked, run
from tools.dist.zig import ensure_zig
from tools.manual_site.libraries import list_libraries
from tools.wheel_version import stamp

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.dist.architectures import Architecture

_FIXED_TIME_S: Final = "1799093298"
"""With the commit's time, cargo would rebuild the C libraries and most crates for each commit."""


def build_wheel(output: Path, architecture: Architecture, time: str | None) -> Path:
    """Build the wheel into a directory, and return its path. `time` goes into its version."""
    programs = (Path(sys.executable).parent, ensure_zig().parent, os.environ["PATH"])
    variables = {
        "CARGO_TARGET_DIR": str(CACHE / "cargo"),  # another linker would invalidate `make build`
        "PATH": os.pathsep.join(map(str, programs)),
        "SOURCE_DATE_EPOCH": _FIXED_TIME_S,
    }
    options = ("--zig", "--compatibility", MANYLINUX, "--target", rust_target(architecture))
    with locked("cargo"):
        print(f"dist: building the wheel for {architecture.name}", file=sys.stderr)
        backend = ROOT / "tools/build_backend.py"
        printed = run(sys.executable, backend, output, *options, variables=variables)
    return stamp(Path(printed.splitlines()[-1]), time)


def add_wheel(tree: Path, wheel: Path, architecture: Architecture) -> None:
    """Add DeCube from its wheel, and record the software of others in it."""
    packages = tree / interpreter.SITE_PACKAGES
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(packages)
    record_components(tree, "rust", _record_crates(tree, architecture))
    record_components(tree, "web", _record_web_libraries(tree, packages / "decube"))
    record_components(tree, "manual", _record_manual_libraries(tree))


def _record_crates(tree: Path, architecture: Architecture) -> Iterator[Component]:
    selection = ("--package=decube-python", "--edges=normal", "--prefix=none")
    linked = run("cargo", "tree", "--locked", *selection, "--target", rust_target(architecture))
    names = {tuple(line.split()[:2]) for line in linked.splitlines()}
    for crate in json.loads(run("cargo", "metadata", "--format-version=1", "--locked"))["packages"]:
        name, version = crate["name"], crate["version"]
        if crate["source"] and (name, f"v{version}") in names:
            directory = Path(crate["manifest_path"]).parent
            # Bindings can have only the licence of the C library that they contain.
            texts = find_licence_texts(directory) or sorted(directory.glob("*/LICENSE"))
            add_licence_texts(tree, "rust", name, texts)
            source = f"https://crates.io/crates/{name}/{version}"
            yield Component(name, version, crate["license"], source)


def _record_web_libraries(tree: Path, package: Path) -> Iterator[Component]:
    static = package / "serving/rest/static"
    swagger_version = (static / "VERSION").read_text().partition("==")[2]
    libraries = [("swagger-ui-dist", swagger_version, static / "LICENSE")] + [
        (library.name, library.version, package / "web/libraries" / library.files["LICENSE"])
        for library in web_libraries.LIBRARIES
    ]
    for name, version, text in libraries:
        add_licence_texts(tree, "web", name, [text])
        source = f"https://www.npmjs.com/package/{name}/v/{version}"
        yield Component(name, version, identify_licence(name, [text]), source)


def _record_manual_libraries(tree: Path) -> Iterator[Component]:
    # Parts of the theme without a version of their own are one component with it.
    for source, group in groupby(list_libraries(), key=lambda library: library.source):
        first, *_ = parts = list(group)
        directory = tree / LICENCES / "manual" / first.name
        directory.mkdir(parents=True, exist_ok=True)
        for part in parts:
            (directory / f"{part.name}.LICENSE").write_text(part.notice, encoding="utf-8")
        licences = dict.fromkeys(name for part in parts for name in part.licence.split(" AND "))
        yield Component(first.name, first.version, " AND ".join(licences), source)


def rust_target(architecture: Architecture) -> str:
    """Return the name of an architecture for cargo and rustup."""
    return f"{architecture.name}-unknown-linux-gnu"
