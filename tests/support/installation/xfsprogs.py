"""Gives a blank machine the programs for disk images, as `apt-get install xfsprogs` would."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.nodes.disks import require_disk_images
from tests.support.tools import require

if TYPE_CHECKING:
    from tests.support.installation.machines import Machine


def install_xfsprogs(machine: Machine) -> None:
    """Copy the host's programs, and the libraries that the machine lacks."""
    require_disk_images()
    for name in ("mkfs.xfs", "xfs_growfs"):
        program = require("mkfs.xfs").with_name(name)
        shutil.copy(program, machine.path("/usr/sbin"))
        listing = subprocess.run(["ldd", program], capture_output=True, text=True, check=True)
        for library in map(Path, re.findall(r"=> (/\S+)", listing.stdout)):
            target = machine.path(str(library.parent.resolve())) / library.name
            if not target.exists(follow_symlinks=False):
                shutil.copy(library, target)
