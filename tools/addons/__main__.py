"""Applies add-ons to DeCube and to a real kube-apiserver, and prints how their responses differ.

    .venv/bin/python -m tools.addons DIRECTORY...

Each directory is an add-on, with its manifests below `install/` and, if it has any, `examples/`.
All go to the same pair of servers, which run no controllers and have no network. The exit code is
0 if nothing differs but what `known_differences.yaml` of the conformance tests lists.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.no_metadata import NO_METADATA

from tools.addons.installer import Installer
from tools.addons.manifests import read_manifests
from tools.addons.servers import compared_servers


async def compare_addons(addons: list[Path], directory: Path) -> int:
    """Print the differences and a summary for each add-on. Return the number of differences."""
    total = 0
    with compared_servers(directory) as comparison:
        installer = Installer(comparison)
        for addon in addons:
            for part in filter(Path.exists, (addon / "install", addon / "examples")):
                manifests, unreadable = read_manifests(part)
                outcome = await installer.apply(manifests)
                failures = outcome.rejected + outcome.unserved + unreadable
                for line in outcome.differences:
                    print(f"DIFFERENT {line}")
                for line in failures if part.name == "install" else ():
                    print(f"NOT INSTALLED {line}")
                print(
                    f"{addon.name}/{part.name}: {outcome.accepted} accepted, "
                    f"{len(outcome.rejected)} rejected, {len(outcome.unserved)} of other APIs, "
                    f"{len(unreadable)} unreadable files, {len(outcome.differences)} differences",
                    flush=True,
                )
                total += len(outcome.differences)
    return total


def leave_network() -> None:
    """Start again with only `lo`, because API servers connect to the addresses in manifests."""
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
        os.execvpe(unshare[0], [*unshare, *sys.orig_argv], os.environ | NO_METADATA)  # noqa: S606
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def main() -> int:
    """Run the comparison."""
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("tools.addons", None, __doc__, formatter_class=formatter)
    parser.add_argument("addons", nargs="+", type=Path, metavar="DIRECTORY")
    addons = parser.parse_args().addons
    for addon in addons:
        if not (addon / "install").is_dir():
            parser.error(f"{addon} has no directory install/")
    leave_network()
    with tempfile.TemporaryDirectory() as directory:
        return int(asyncio.run(compare_addons(addons, Path(directory))) > 0)


if __name__ == "__main__":
    sys.exit(main())
