"""What a node reserves for the system, and the limits of all pods that follow."""

from __future__ import annotations

import pytest

from decube.agent.options import SystemReserved
from decube.agent.reservation import (
    default_server_reservation,
    plan_memory_limit,
    plan_pods_limits,
    resolve_system_reserved,
)
from decube.cri.pods_cgroup import PodsLimits, PodsMemory
from decube.kit.errors import Invalid

MIB = 1 << 20


def test_only_a_server_reserves_by_default_and_each_amount_can_be_replaced() -> None:
    assert resolve_system_reserved("", has_server=False) == SystemReserved()
    default = resolve_system_reserved("", has_server=True)
    assert all(default)
    given = resolve_system_reserved(" CPU = 0.1, memory=0,", has_server=True)
    assert given == SystemReserved(100, 0, default.pids)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("disk=1Gi", "names none of cpu, memory, pid"),
        ("cpu", "not a quantity"),
        ("memory=1GB", "not a quantity"),
        ("memory=500m", "less than 1Mi"),
        ("cpu=-1", "negative"),
        ("cpu=100000", "leaves nothing"),
    ],
)
def test_a_wrong_reservation_names_its_entry(text: str, message: str) -> None:
    with pytest.raises(Invalid, match=f'"{text}" .*{message}'):
        resolve_system_reserved(text, has_server=False)


@pytest.mark.parametrize(
    ("cpus", "memory_mib", "expected"),
    [
        (1, 512, (250, 256)),
        (2, 1024, (250, 486)),
        (4, 8192, (400, 1203)),
        (64, 65536, (1000, 2048)),
    ],
)
def test_the_default_grows_with_the_machine(
    cpus: int, memory_mib: int, expected: tuple[int, int]
) -> None:
    reserved = default_server_reservation(SystemReserved(cpus * 1000, memory_mib * MIB, 32768))
    assert (reserved.milli_cpus, reserved.memory_bytes // MIB) == expected


def test_pods_get_what_is_left() -> None:
    capacity = SystemReserved(4000, 1000 * MIB, 5000)
    assert plan_pods_limits(capacity, SystemReserved()) == PodsLimits(1024, 0, 0)
    assert plan_pods_limits(capacity, SystemReserved(500)) == PodsLimits(1024, 0, 0)
    limits = plan_pods_limits(capacity, SystemReserved(3000, 300 * MIB, 1000))
    assert limits == PodsLimits(341, 700 * MIB, 4000)


@pytest.mark.parametrize(
    ("used", "limit", "requested", "expected"),
    [
        pytest.param(0, 0, 0, 1000, id="a new node"),
        pytest.param(1200, 0, 0, 1456, id="an upgrade leaves what pods use"),
        pytest.param(100, 0, 1200, 1300, id="and what they have requested"),
        pytest.param(1400, 1456, 0, 1456, id="more usage raises nothing"),
        pytest.param(900, 1456, 0, 1156, id="less usage lowers the limit"),
        pytest.param(999, 1000, 900, 1000, id="a full node"),
        pytest.param(400, 500, 0, 1000, id="a smaller reservation"),
    ],
)
def test_the_memory_limit_stops_no_running_pod(
    used: int, limit: int, requested: int, expected: int
) -> None:
    current = PodsMemory(used * MIB, limit * MIB)
    assert plan_memory_limit(1000 * MIB, current, requested * MIB) == expected * MIB


def test_the_memory_limit_of_a_small_machine_reaches_its_target() -> None:
    """After an upgrade, one tiny pod kept the node `ReservationDegraded`."""
    assert plan_memory_limit(240 * MIB, PodsMemory(20 * MIB, 0), 0) == 240 * MIB
    assert plan_memory_limit(240 * MIB, PodsMemory(130 * MIB, 0), 0) == 386 * MIB
