"""The layer of nft, ip, bridge and conntrack: Debian's builds, with their own C library.

Each starts by a script in `libexec/`, which names the loader and the libraries in `lib/`. So they
need nothing from the machine, and no variable exposes their libraries to other programs.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist import debian
from tools.dist.elf import find_needed_libraries
from tools.dist.layers import HERE, copy_file, ensure_layer

if TYPE_CHECKING:
    from tools.dist.architectures import Architecture

_PROGRAMS: Final = ("usr/sbin/nft", "bin/ip", "sbin/bridge", "usr/sbin/conntrack")
_SCRIPT: Final = HERE / "files" / "network-tool.sh"


def ensure_network_tools(architecture: Architecture) -> Path:
    """Return the layer."""
    root = debian.ensure_unpacked(architecture)

    def build(layer: Path) -> None:
        programs = [root / path for path in _PROGRAMS]
        for program in programs:
            copy_file(program, layer / "lib/bin" / program.name)
            copy_file(_SCRIPT, layer / "libexec" / program.name)
        directories = [root / path / architecture.triplet for path in ("lib", "usr/lib")]
        for name, library in find_needed_libraries(programs, directories).items():
            copy_file(library, layer / "lib" / name)
        (layer / "lib/ld.so").symlink_to(architecture.loader)
        debian.record_packages(architecture, "debian", layer)

    inputs = (root.name, _SCRIPT, Path(__file__))
    return ensure_layer(f"network-tools-{architecture.name}", inputs, build)
