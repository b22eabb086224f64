"""Repeated failures of an address, with bounded memory."""

from __future__ import annotations

import pytest

from decube.kit.clock import ManualClock
from decube.kit.net import rate_limit
from decube.kit.net.rate_limit import FAILURES_MAX, FORGIVE_S, FailureLimiter


def fail(found: FailureLimiter, address: str, times: int) -> None:
    for _ in range(times):
        found.count(address)


async def test_failures_are_forgiven_one_by_one() -> None:
    clock = ManualClock()
    found = FailureLimiter(clock)
    fail(found, "192.0.2.1", FAILURES_MAX)
    assert found.wait_s("192.0.2.1") == 0
    fail(found, "192.0.2.1", 1000)
    assert found.wait_s("192.0.2.1") == FORGIVE_S
    await clock.advance(FORGIVE_S)
    assert found.wait_s("192.0.2.1") == 0
    fail(found, "192.0.2.1", 1)
    assert found.wait_s("192.0.2.1") == FORGIVE_S


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        ("2001:db8::1", "2001:db8::ffff:0:0:2", True),
        ("2001:db8::1", "2001:db8:0:1::1", False),
        ("::ffff:192.0.2.1", "192.0.2.1", True),
        ("192.0.2.1", "192.0.2.2", False),
        ("fe80::1%eth0", "fe80::2%eth1", True),
        ("not:an:address", "", False),
    ],
)
def test_an_ipv6_network_is_one_address(one: str, other: str, *, same: bool) -> None:
    found = FailureLimiter(ManualClock())
    fail(found, one, FAILURES_MAX + 1)
    assert bool(found.wait_s(other)) is same


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rate_limit, "ADDRESSES_MAX", 10)
    found = FailureLimiter(ManualClock())
    fail(found, "192.0.2.1", FAILURES_MAX + 1)
    for number in range(10):
        found.count(f"198.51.100.{number}")
    assert len(found) == 10
    assert found.wait_s("192.0.2.1") == 0
