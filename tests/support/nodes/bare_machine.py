"""A machine on which nothing starts containerd, and which reaches no registry."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING, Final

from tests.support.network.loopback_only import LoopbackOnly
from tools.signals import restore_signals

from decube.agent.node_services.handover import stop_standby_dns_and_api_proxy

if TYPE_CHECKING:
    from pathlib import Path

_OWN: Final = """
mount -t tmpfs own /run
for place in etc/cni/net.d var/lib/containerd var/lib/decube-containerd var/lib/kubelet \\
  var/log/pods; do
  mkdir -p "/$place" "$1/$place"
  mount --bind "$1/$place" "/$place"
done
echo ready
read -r end
"""


class BareMachine:
    """Its directories and its network are its own, so programs run with their defaults."""

    def __init__(self, directory: Path) -> None:
        self.network = LoopbackOnly()
        with self.network.entered():
            self._holder = subprocess.Popen(
                ["unshare", "--mount", "sh", "-ec", _OWN, "sh", str(directory)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"ready\n"
        self.entry = ["nsenter", f"--mount=/proc/{self._holder.pid}/ns/mnt", f"--wd={directory}"]
        """The start of a command that runs there, in the network that was entered."""

    def run(self, *command: str | Path, is_ok: bool = True) -> str:
        """Run a program, and return its output."""
        with self.network.entered():
            done = subprocess.run(
                [*self.entry, *map(str, command)],
                capture_output=True,
                text=True,
                check=False,
                env={"PATH": os.environ["PATH"]},
            )
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return done.stdout if is_ok else done.stdout + done.stderr

    def close(self) -> None:
        """Remove it."""
        with self.network.entered():
            stop_standby_dns_and_api_proxy()
        self._holder.communicate(b"end\n")
        self.network.close()
