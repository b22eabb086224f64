"""A machine with Debian's own kernel, in qemu: cgroup v2, systemd, AppArmor, WireGuard and NFS.

It sees all files of the host at their paths, as they are when it first reads them, and keeps its
writes in memory. Only `EmulatedMachine.shared` is the same directory on both sides. Its one link
leads to a network namespace of the test, and no packet leaves that.

Programs run about twenty times slower than on the host. So boot once for a module of tests, and
run what does not need this kernel, such as a server, in `EmulatedMachine.network`.
"""

from __future__ import annotations

import lzma
import os
import select
import shlex
import shutil
import signal
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.nodes.images import BUSYBOX
from tests.support.tools import require
from tools.signals import restore_signals

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

HOST_ADDRESS: Final = "172.31.0.1"
"""The address of `EmulatedMachine.network`, which is the machine's default gateway."""
MACHINE_ADDRESS: Final = "172.31.0.2"
EMULATED_WAIT_S_MAX: Final = 900.0
"""The time limit for anything that the machine does."""

_INIT: Final = Path(__file__).with_name("emulated_init.sh")
_BOOT_MODULES: Final = ("virtio_pci", "virtio_net", "9pnet_virtio", "9p", "overlay")


class EmulatedMachine:
    """A running machine, on which a test runs shell scripts as root, one at a time."""

    def __init__(self, directory: Path, network: LoopbackOnly, qemu: subprocess.Popen[str]) -> None:
        self.network = network
        """The other end of the machine's link."""
        self.shared = directory / "shared"
        """A directory that the test and the machine both read and write."""
        self._console = directory / "console"
        self._qemu = qemu
        self._scripts = 0
        self._read_line("the boot", EMULATED_WAIT_S_MAX)

    def attempt(
        self, script: str, timeout_s: float = EMULATED_WAIT_S_MAX
    ) -> subprocess.CompletedProcess[str]:
        """Run a script with `bash -e` and the test's `PATH`. `stdout` includes its errors."""
        self._scripts += 1
        file = self.shared / f"script-{self._scripts}"
        file.write_text(f"export PATH={shlex.quote(os.environ['PATH'])}\n{script}\n")
        print(file, file=self._qemu.stdin, flush=True)
        exit_code = int(self._read_line(script, timeout_s))
        output = file.with_suffix(".out").read_text(errors="replace")
        return subprocess.CompletedProcess(script, exit_code, output)

    def run(self, script: str, timeout_s: float = EMULATED_WAIT_S_MAX) -> str:
        """Run a script that must succeed, and return its output."""
        done = self.attempt(script, timeout_s)
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout

    def start_service(self, name: str, *command: str | Path) -> Path:
        """Start a program as the systemd unit `name`, and return the file with its output."""
        log = self.shared / f"{name}.log"
        properties = ("Delegate=yes", "KillMode=process", f"StandardOutput=append:{log}")
        options = (f"--unit={name}", "--setenv=PATH", *(f"--property={p}" for p in properties))
        self.run(shlex.join(["systemd-run", "--collect", *options, *map(str, command)]))
        return log

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Stop the machine for a block. Its disks then have what a power cut would leave."""
        self._qemu.send_signal(signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, self._qemu.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            self._qemu.send_signal(signal.SIGCONT)

    def _read_line(self, what: str, timeout_s: float) -> str:
        assert self._qemu.stdout is not None
        is_readable = select.select([self._qemu.stdout], [], [], timeout_s)[0]
        line = self._qemu.stdout.readline() if is_readable else ""
        assert line, f"no end of {what}\n{self._console.read_text(errors='replace')}"
        return line


@contextmanager
def emulated_machine(
    directory: Path, memory_mib: int = 2048, disks: Sequence[Path] = ()
) -> Iterator[EmulatedMachine]:
    """Boot a machine whose files are in `directory`, or skip the test.

    The files `disks` become `/dev/vda` and so on, after `modprobe virtio_blk`.
    """
    for tool in ("root", "qemu", "modprobe", "busybox", "ip", "systemd-analyze"):
        require(tool)
    kernel = require("Debian kernel").resolve()
    (directory / "shared").mkdir(parents=True)
    _write_initramfs(directory, kernel)
    with ExitStack() as ending:
        network = LoopbackOnly()
        ending.callback(network.close)
        with network.entered():
            link = f"tuntap add tap0 mode tap\naddress add {HOST_ADDRESS}/24 dev tap0\n"
            subprocess.run(
                ["ip", "-batch", "-"], input=f"{link}link set tap0 up\n", text=True, check=True
            )
            qemu = subprocess.Popen(
                [*_qemu_command(directory, kernel, memory_mib), *_disk_options(disks)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )
        ending.enter_context(qemu)
        ending.callback(qemu.kill)
        yield EmulatedMachine(directory, network, qemu)


def _qemu_command(directory: Path, kernel: Path, memory_mib: int) -> list[str]:
    # The kernel passes the parameters that it does not know to process 1, as variables.
    parameters = (
        "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check cryptomgr.notests "
        f"SHARED={directory / 'shared'} KERNEL={kernel} "
        f"ADDRESS={MACHINE_ADDRESS} GATEWAY={HOST_ADDRESS}"
    )
    share = "local,security_model=none,multidevs=remap"
    return [
        *("setpriv", "--pdeathsig", "KILL", "qemu-system-x86_64"),
        *("-accel", "tcg", "-cpu", "Westmere", "-m", str(memory_mib)),
        *("-nodefaults", "-no-reboot", "-display", "none"),
        *("-serial", f"file:{directory / 'console'}", "-serial", "stdio"),
        *("-nic", "tap,ifname=tap0,script=no,downscript=no,model=virtio-net-pci"),
        *("-virtfs", f"{share},mount_tag=host,path=/,readonly=on"),
        *("-virtfs", f"{share},mount_tag=shared,path={directory / 'shared'}"),
        *("-kernel", str(next(kernel.glob("boot/vmlinuz-*")))),
        *("-initrd", str(directory / "initramfs.cpio"), "-append", parameters),
    ]


def _disk_options(disks: Sequence[Path]) -> Iterator[str]:
    for disk in disks:
        yield from ("-drive", f"file={disk},format=raw,if=virtio")


def _write_initramfs(directory: Path, kernel: Path) -> None:
    """Pack busybox, the script of process 1, and the modules with which it mounts the root."""
    root = directory / "initramfs"
    for name in ("bin", "modules", "proc"):
        (root / name).mkdir(parents=True)
    shutil.copy(BUSYBOX, root / "bin")
    shutil.copy(_INIT, root / "init")
    version = next(kernel.glob("lib/modules/*")).name
    modprobe = ["modprobe", "-d", str(kernel), "-S", version, "--show-depends", "-a"]
    steps = subprocess.check_output([*modprobe, *_BOOT_MODULES], text=True).splitlines()
    modules = dict.fromkeys(Path(step.split()[1]) for step in steps if step.startswith("insmod"))
    for position, module in enumerate(modules):
        content = module.read_bytes()
        unpacked = lzma.decompress(content) if module.suffix == ".xz" else content
        (root / "modules" / f"{position:02}.ko").write_bytes(unpacked)
    pack = f"find . | {BUSYBOX} cpio -o -H newc > ../initramfs.cpio"
    subprocess.run(["sh", "-ec", pack], cwd=root, check=True, capture_output=True)
