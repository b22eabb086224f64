"""Seeded faults for three installed machines, of which one has the writer."""

from __future__ import annotations

import random  # noqa: TID251 - seeded
import subprocess
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, get_args

from tests.support.installation.machines import Lab
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.support.installation.machines import Machine

FaultKind = Literal[
    "power cut",
    "cut",
    "cut of outgoing packets",
    "cut of incoming packets",
    "cut to one peer",
    "stopped agent",
    "killed agent",
    "outage of the servers",
    "full disk",
]
_DURATIONS_S: Final = (4, 15, 35, 35, 60)
"""Shorter than a lease, up to the middle of a failover, and beyond it."""
_DISK_SIZE: Final = "12G"
_FILLER: Final = "/var/lib/filler"
_FILL: Final = f"""
    fallocate -l $(($(df --output=avail -B1 /var/lib | tail -n 1) - 4194304)) {_FILLER}
    cat /dev/zero >> {_FILLER} || true
"""
_SIGNAL_AGENT: Final = "systemctl kill --kill-whom=main decube-agent --signal"


class Fault(NamedTuple):
    """`machine` counts from that of the writer, which is 0. Afterwards the machine returns."""

    kind: FaultKind
    machine: int
    duration_s: float


def plan_faults(seed: int, count: int) -> list[Fault]:
    """Return faults in which each kind occurs once before any is repeated."""
    dice = random.Random(seed)  # noqa: S311 - seeded
    kinds: list[FaultKind] = []
    while len(kinds) < count:
        kinds += dice.sample(get_args(FaultKind), len(get_args(FaultKind)))
    return [
        Fault(kind, dice.choice((0, 0, 0, 0, 1, 2)), dice.choice(_DURATIONS_S))
        for kind in kinds[:count]
    ]


@contextmanager
def injected(fault: Fault, machines: Sequence[Machine]) -> Iterator[None]:
    """Run a block during a fault. The machines are of `lab_of_three`, the writer's first."""
    victim = machines[fault.machine]
    others = [machine for machine in machines if machine is not victim]
    with ExitStack() as repairs:
        match fault.kind:
            case "power cut":
                victim.die()
                repairs.callback(victim.boot)
            case "stopped agent":
                victim.run(f"{_SIGNAL_AGENT} STOP")
                repairs.callback(victim.attempt, f"{_SIGNAL_AGENT} CONT")
            case "killed agent":
                victim.run(f"{_SIGNAL_AGENT} KILL; systemctl stop decube-agent")
                repairs.callback(victim.run, "systemctl start --no-block decube-agent")
            case "outage of the servers":
                for machine in machines:
                    machine.run("systemctl kill --signal KILL decube; systemctl stop decube")
                    repairs.callback(machine.run, "systemctl start --no-block decube")
            case "full disk":
                assert victim.path("/var/lib/decube-containerd").stat().st_dev in _small_disks
                victim.run(_FILL)
                repairs.callback(victim.run, f"rm {_FILLER}")
            case _:
                for source, targets in _cuts(fault.kind, victim, others):
                    source.network.cut_to(target.address for target in targets)
                    repairs.callback(source.network.heal)
        yield


def _cuts(
    kind: FaultKind, victim: Machine, others: list[Machine]
) -> list[tuple[Machine, list[Machine]]]:
    outgoing, incoming = [(victim, others)], [(other, [victim]) for other in others]
    return {
        "cut": outgoing + incoming,
        "cut of outgoing packets": outgoing,
        "cut of incoming packets": incoming,
        "cut to one peer": [(victim, others[:1])],
    }[kind]


_small_disks: Final[set[int]] = set()
"""The devices that a fault may fill. That of the host is never among them."""


@contextmanager
def lab_of_three(directory: Path) -> Iterator[Lab]:
    """Return a lab whose first three machines will each have a file system of their own."""
    with ExitStack() as ending:
        for name in ("m1", "m2", "m3"):
            file, disk = directory / f"{name}.disk", directory / name
            disk.mkdir(parents=True)
            ending.callback(file.unlink, missing_ok=True)
            subprocess.run(["truncate", "--size", _DISK_SIZE, file], check=True)
            subprocess.run([require("mkfs.ext4"), "-q", "-m", "0", file], check=True)
            subprocess.run(["mount", "-o", "loop,noinit_itable", file, disk], check=True)
            ending.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
            _small_disks.add(disk.stat().st_dev)
            ending.callback(_small_disks.discard, disk.stat().st_dev)
        lab = ending.enter_context(Lab(directory, has_boot_ids=True))
        lab.cpu_weight = 4  # Starved servers would lose their leadership.
        yield lab
