"""Which of the addresses that discovery lists belong to no live machine. Nothing is sent."""

from __future__ import annotations

import pytest

from decube.etcd_clusters.peers.missing import missing_addresses, resolve_aliases

A, B, C, D = (f"10.0.0.{number}:1" for number in range(1, 5))
PUBLIC = [f"11.0.0.{number}:1" for number in range(1, 5)]
CASES = {
    "an unlisted machine hides no missing one": ([A, B], {A: [], D: []}, [B]),
    "nor does this one, if it is not listed": ([A, B], {D: []}, [A, B]),
    "another interface": ([A, B], {D: ["10.0.0.1"]}, [B]),
    "another port is another machine": (["10.0.0.1:2"], {A: ["10.0.0.1"]}, ["10.0.0.1:2"]),
    "dual stack": ([A, "[fd00::1]:1"], {A: ["fd00::1"]}, []),
    "a silent machine of the other family": ([A, "[fd00::2]:1"], {A: []}, ["[fd00::2]:1"]),
    "an address of several machines": ([A, B, D], {A: ["10.0.0.4"], B: ["10.0.0.4"]}, [D]),
    "unless one advertises it": ([A, B], {A: ["10.0.0.2"], B: ["10.0.0.2"]}, []),
    "NAT": (PUBLIC[:3], {A: [], B: [], C: []}, []),
    "Services or port mappings": ([A, B], {C: [], D: []}, []),
    "unresolved names are not translated": (["a:1", "b:1"], {C: [], D: []}, ["a:1", "b:1"]),
    "a listed machine is not behind NAT": ([A, PUBLIC[0]], {A: []}, [PUBLIC[0]]),
    "nor is one with a public address": (PUBLIC[:2], {PUBLIC[3]: []}, PUBLIC[:2]),
    "a machine without metadata may be listed under any address": ([A, B], {C: None, D: None}, []),
    "but not twice": ([A, B], {A: None}, [B]),
}


@pytest.mark.parametrize(("listed", "live", "missing"), CASES.values(), ids=CASES)
def test_missing_machines(
    listed: list[str], live: dict[str, list[str] | None], missing: list[str]
) -> None:
    assert missing_addresses(dict.fromkeys(listed, ()), live) == missing


def test_machines_that_a_listed_one_has_introduced_do_not_replace_it() -> None:
    assert missing_addresses({A: (), B: ()}, {C: [], D: []}, silent=[A]) == [A, B]


def test_the_address_of_a_bridge_hides_no_silent_machine() -> None:
    """Every machine with Docker passed for each name that also resolves to `docker0`."""
    listed = {"a:1": [A, "172.17.0.1:1"], "b:1": [B, "172.17.0.1:1"]}
    assert missing_addresses(listed, {B: ["172.17.0.1"], C: ["172.17.0.1"]}) == ["a:1"]


@pytest.mark.parametrize(
    ("listed", "own"),
    [("localhost:1", "127.0.0.1:1"), ("127.0.0.1:1", "localhost:1"), ("127.0.1.1:1", A)],
)
def test_a_machine_is_found_by_its_name_and_on_loopback(listed: str, own: str) -> None:
    assert missing_addresses(resolve_aliases([listed], own), {own: []}) == []
