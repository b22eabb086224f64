"""Runs programs of a release on a blank machine of any architecture, without root or a network.

The programs of another architecture run in QEMU's user mode. From Linux 6.7 on, a user namespace
has its own binfmt_misc, so the emulator's registration ends with the command. Older kernels reject
the mount: the machine's own registrations never change.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Final

from tools.dist.architectures import host_architecture
from tools.dist.image import USER_ID
from tools.dist.layers import BuildError, run

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tools.dist.architectures import Architecture

_TIMEOUT_S: Final = 1800
_ELF_MACHINE: Final = {"x86_64": r"\x3e", "aarch64": r"\xb7"}
# The start of a 64-bit, little-endian program, whether position-independent or not.
_ELF_START: Final = r"\x7fELF\x02\x01\x01" + r"\x00" * 9 + r"\x02\x00"
_ELF_MASK: Final = r"\xff" * 7 + r"\x00" + r"\xff" * 8 + r"\xfe\xff\xff\xff"
_REGISTER: Final = """
mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
printf %s "$1" >/proc/sys/fs/binfmt_misc/register
shift
exec "$@"
"""


def emulator_name(architecture: Architecture) -> str | None:
    """Return QEMU's program, if one is needed. It is static, because it runs in another root."""
    return None if architecture == host_architecture() else f"qemu-{architecture.name}-static"


def check_available(architecture: Architecture) -> None:
    """Raise `BuildError` if this machine does not allow the namespaces."""
    try:
        run_as_root(architecture, "bwrap", "--unshare-all", "--ro-bind", "/", "/", "true")
    except BuildError as error:
        raise BuildError(
            f"{error}\nthe checks need user namespaces, and Linux 6.7 for another architecture: "
            "see docs/internals/releasing.md"
        ) from None


def run_as_root(architecture: Architecture, *command: str | Path) -> str:
    """Run a program of this machine, as root of namespaces in which `architecture` runs too."""
    namespaces = ("unshare", "--map-root-user", "--mount", "--net")
    emulation: tuple[str, ...] = ()
    if emulator := emulator_name(architecture):
        magic = rf"{_ELF_START}{_ELF_MACHINE[architecture.name]}\x00"
        rule = f":qemu:M::{magic}:{_ELF_MASK}:{shutil.which(emulator)}:PF"
        emulation = ("sh", "-ec", _REGISTER, "sh", rule)
    return run("timeout", "--verbose", str(_TIMEOUT_S), *namespaces, *emulation, *command)


def run_in_root(
    architecture: Architecture,
    root: Path,
    *command: str,
    mounts: Mapping[str, Path] | None = None,
    variables: Mapping[str, str] | None = None,
) -> str:
    """Run a command as the image's user, in a read-only root with these writable `mounts`."""
    options: list[str | Path] = ["--unshare-all", "--die-with-parent", "--cap-drop", "ALL"]
    options += ["--uid", str(USER_ID), "--gid", str(USER_ID), "--ro-bind", root, "/"]
    options += ["--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp", "--chdir", "/"]  # noqa: S108
    for target, source in (mounts or {}).items():
        options += ["--bind", source, target]
    options += ["--clearenv"]
    for name, value in {"PATH": "/usr/bin:/bin", **(variables or {})}.items():
        options += ["--setenv", name, value]
    return run_as_root(architecture, "bwrap", *options, "--", *command)
