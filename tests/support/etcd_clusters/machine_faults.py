"""Faults of one machine of an etcd cluster, and of all machines.

Each function only begins a fault. `SeparateMachines.heal` ends all of them.
"""

from __future__ import annotations

import contextlib
import os
import signal
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.etcd_clusters.separate_machines import SeparateMachine, SeparateMachines

    Begin = Callable[[SeparateMachines, SeparateMachine], object]


class Fault(NamedTuple):
    """A fault. At most one machine at a time may lose its data."""

    name: str
    begin: Begin
    loses_data: bool = False


def _others(machines: SeparateMachines, machine: SeparateMachine) -> list[SeparateMachine]:
    return [other for other in machines.machines if other is not machine]


def kill_etcd(_: SeparateMachines, machine: SeparateMachine) -> None:
    """End etcd. Its manager starts it again."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        machine.kill_etcd()


def kill_manager(_: SeparateMachines, machine: SeparateMachine) -> None:
    """End the manager. etcd runs on, and the next manager adopts it."""
    if machine.is_on:
        machine.kill_manager()


def cut_power(_: SeparateMachines, machine: SeparateMachine) -> None:
    """End all processes at once."""
    machine.cut_power()


def stop(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Stop the manager as an administrator does, and with it etcd."""
    if machine.is_on:
        machine.stop()


def pause(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Stop all processes with SIGSTOP."""
    machine.signal_all(signal.SIGSTOP)


def pause_etcd(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Stop only etcd: its manager and the gossip go on."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        os.kill(machine.etcd_pid, signal.SIGSTOP)


def isolate(machines: SeparateMachines, machine: SeparateMachine) -> None:
    """Cut all links to other machines."""
    for other in _others(machines, machine):
        machine.network.cut_to([other.host])
        other.network.cut_to([machine.host])


def cut_sending(machines: SeparateMachines, machine: SeparateMachine) -> None:
    """Lose what the machine sends. It still receives."""
    machine.network.cut_to([other.host for other in _others(machines, machine)])


def cut_receiving(machines: SeparateMachines, machine: SeparateMachine) -> None:
    """Lose what others send to the machine. It can still send."""
    for other in _others(machines, machine):
        other.network.cut_to([machine.host])


def cut_one_link(machines: SeparateMachines, machine: SeparateMachine) -> None:
    """Cut one link: both machines still reach the third."""
    other = _others(machines, machine)[0]
    machine.network.cut_to([other.host])
    other.network.cut_to([machine.host])


def slow_link(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Send slowly, with a loss of packets."""
    machine.network.slow_down()


def slow_disk(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Let each sync of the disk take long."""
    machine.slow_disk()


def lose_etcd_data(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Delete the data of etcd while the manager runs."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        machine.lose_disk()


def replace(_: SeparateMachines, machine: SeparateMachine) -> None:
    """Replace the machine by an empty one with the same address."""
    machine.cut_power()
    machine.lose_everything()


def restart_all(machines: SeparateMachines, _: SeparateMachine) -> None:
    """Let all machines lose power at once."""
    for machine in machines.machines:
        machine.cut_power()


FAULTS: Final = (
    Fault("kill etcd", kill_etcd),
    Fault("kill manager", kill_manager),
    Fault("cut power", cut_power),
    Fault("stop", stop),
    Fault("pause", pause),
    Fault("pause etcd", pause_etcd),
    Fault("isolate", isolate),
    Fault("cut sending", cut_sending),
    Fault("cut receiving", cut_receiving),
    Fault("cut one link", cut_one_link),
    Fault("slow link", slow_link),
    Fault("slow disk", slow_disk),
    Fault("lose etcd data", lose_etcd_data, loses_data=True),
    Fault("replace", replace, loses_data=True),
    Fault("restart all", restart_all),
)
