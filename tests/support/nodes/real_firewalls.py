"""Debian's ufw, firewalld and Docker on a machine of a test, without installing them."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.network.switch import MachineNetwork

_ENV: Final = "env -u DBUS_SYSTEM_BUS_ADDRESS PATH=/usr/sbin:/usr/bin"
_PREPARE: Final = """
for top in usr etc; do
    mkdir {directory}/$top {directory}/$top.work
    layers=lowerdir={packages}/$top:/$top,upperdir={directory}/$top,workdir={directory}/$top.work
    mount -t overlay -o $layers overlay /$top
done
for top in /run /var/log; do mount -t tmpfs tmpfs $top; done
cp -r {packages}/lib/ufw /usr/lib
cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw
policy=/usr/share/polkit-1/actions/org.fedoraproject.FirewallD1
cp $policy.server.policy.choice $policy.policy
mkdir /run/dbus
export PATH=/usr/sbin:/usr/bin
dbus-daemon --system --fork
echo ready
exec cat
"""


@contextmanager
def firewall_programs(machine: MachineNetwork, directory: Path) -> Iterator[Path]:
    """Yield a directory for `PATH` with one machine's `ufw`, `firewalld` and `dockerd`.

    They run in its network, and have their own files, processes and message bus.
    """
    script = _PREPARE.format(directory=directory, packages=require("firewalls").resolve())
    programs = directory / "bin"
    programs.mkdir(parents=True)
    command = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec"]
    with machine.entered():
        holder = subprocess.Popen([*command, script], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    with holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n"
        spaces = f"/proc/{holder.pid}/ns"
        enter = f"nsenter --mount={spaces}/mnt --net={spaces}/net --pid={spaces}/pid_for_children"
        for name in ("ufw", "firewalld", "firewall-cmd", "dockerd"):
            (programs / name).write_text(f'#!/bin/sh\nexec {enter} {_ENV} {name} "$@"\n')
            (programs / name).chmod(0o700)
        yield programs
