"""Build a self-contained release of DeCube. docs/internals/releasing.md describes it."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tools.dist import debian, interpreter
from tools.dist.architectures import ARCHITECTURES, host_architecture
from tools.dist.archive import write_archive, write_checksums
from tools.dist.build import portable_release
from tools.dist.deb import write_package
from tools.dist.layers import ROOT, BuildError
from tools.dist.notices import write_notices, write_sources
from tools.dist.release import add_source_tree, assemble_release
from tools.wheel_version import build_time

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.dist.architectures import Architecture


def main() -> None:
    """Build what the arguments ask for, and print the paths."""
    arguments = _parse_arguments()
    os.umask(0o022)
    output = arguments.output.resolve()
    if arguments.update_locks:
        interpreter.update_locks()
        debian.update_locks()
    elif arguments.quick:
        print(*_build_for_tests(output, arguments), sep="\n")
    elif arguments.final:
        print(*_build_final(output / "release", arguments), sep="\n")
    else:
        architecture = ARCHITECTURES.get(arguments.architecture) or host_architecture()
        print(*_build_for_users(output, architecture, has_sources=arguments.sources), sep="\n")


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.dist", description=__doc__)
    parser.add_argument("--output", type=Path, default=ROOT / "dist", help="by default dist/")
    parser.add_argument("--sources", action="store_true", help="also pack the GPL programs' source")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--architecture", choices=ARCHITECTURES, help="by default this machine's; --final: all")
    add("--quick", action="store_true", help="only a directory for tests, after `make build`")
    add("--update-locks", action="store_true", help="pin the newest Python and Debian packages")
    add = parser.add_argument_group("for `make release`").add_argument
    add("--final", action="store_true", help="build and check all files, in OUTPUT/release")
    add("--signing-key", type=Path, help="a secret key of minisign")
    add = parser.add_argument_group("with --quick").add_argument
    add("--archive", action="store_true", help="also write the archive")
    add("--deb", action="store_true", help="also write the Debian package")
    add("--source", type=Path, help="a copy of src/decube")
    arguments = parser.parse_args()
    if not arguments.quick and (arguments.archive or arguments.deb or arguments.source):
        parser.error("--archive, --deb and --source need --quick")
    if arguments.quick and arguments.sources:
        parser.error("--sources is not for --quick")
    if arguments.final and (arguments.quick or arguments.update_locks):
        parser.error("--final is not for --quick or --update-locks")
    if arguments.signing_key and not arguments.final:
        parser.error("--signing-key needs --final")
    return arguments


def _build_for_tests(output: Path, arguments: argparse.Namespace) -> Iterator[Path]:
    time = build_time()
    add_decube = partial(add_source_tree, source=arguments.source or ROOT / "src/decube", time=time)
    release = assemble_release(output, host_architecture(), time, add_decube)
    yield release.directory
    if arguments.archive:
        yield write_archive(release, output, is_quick=True)
    if arguments.deb:
        yield write_package(release, output, is_quick=True)


def _build_for_users(output: Path, architecture: Architecture, *, has_sources: bool) -> list[Path]:
    output.mkdir(parents=True, exist_ok=True)
    with portable_release(architecture, build_time()) as (release, wheel):
        notices = write_notices(release, output)
        print("dist: packing", file=sys.stderr)
        files = [
            write_archive(release, output, is_quick=False),
            write_package(release, output, is_quick=False),
            *([write_sources(release, output)] if has_sources else []),
            notices,
            Path(shutil.copy(wheel, output)),
        ]
    return [*files, write_checksums(files, output / "SHA256SUMS")]


def _build_final(output: Path, arguments: argparse.Namespace) -> list[Path]:
    from tools.dist.final import make_release  # noqa: PLC0415 - it needs the group `release`

    names = [arguments.architecture] if arguments.architecture else ARCHITECTURES
    architectures = [ARCHITECTURES[name] for name in names]
    make_release(output, architectures, arguments.signing_key, has_sources=arguments.sources)
    return sorted(output.iterdir())


if __name__ == "__main__":
    try:
        main()
    except BuildError as error:
        sys.exit(f"dist: {error}")
