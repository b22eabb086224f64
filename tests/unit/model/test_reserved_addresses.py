"""Reserved addresses are read from the setting, and found only where they apply."""

from __future__ import annotations

import msgspec
import pytest

from decube.model.reserved_addresses import (
    ReservedAddressFields,
    ReservedAddressSet,
    parse_reserved_address,
)

MACHINE, MACHINE_6, OTHER = "10.0.0.1", "fd00::1", "10.0.0.9"


def reserved(*texts: str) -> ReservedAddressSet:
    entries = (parse_reserved_address(text, text) for text in texts)
    return ReservedAddressSet(entries, [MACHINE, "FD00:0::1", "a-name"])


@pytest.mark.parametrize(
    ("text", "inside", "outside"),
    [
        ("22", (MACHINE_6, "UDP", 22), (OTHER, "TCP", 22)),
        (" 22/Tcp ", (MACHINE, "TCP", 22), (MACHINE, "UDP", 22)),
        ("0.0.0.0:22", (MACHINE, "TCP", 22), (OTHER, "TCP", 22)),
        ("8000-8100", (MACHINE, "TCP", 8100), (MACHINE, "TCP", 8101)),
        ("10.0.0.9:443", (OTHER, "TCP", 443), (MACHINE, "TCP", 443)),
        ("[FD00:0::9]:53/udp", ("fd00::9", "UDP", 53), ("fd00::9", "TCP", 53)),
        ("10.0.0.9", (OTHER, "SCTP", 1), ("10.0.0.8", "TCP", 1)),
        ("10.0.0.0/24", (OTHER, "TCP", 80), (MACHINE, "TCP", 80)),
        ("fd00::/64", ("fd00::9", "TCP", 80), (OTHER, "TCP", 80)),
    ],
)
def test_an_entry_reserves_exactly_what_it_names(
    text: str, inside: tuple[str, str, int], outside: tuple[str, str, int]
) -> None:
    assert reserved(text).find(*inside) == text
    assert not reserved(text).find(*outside)


@pytest.mark.parametrize(
    "text",
    ["", "ssh", "0", "65536", "9-8", "22/icmp", "10.0.0.1/24", "10.0.1:22", "a:22", "fe80::1%lo"],
)
def test_an_invalid_entry_is_rejected_with_examples(text: str) -> None:
    with pytest.raises(ValueError, match="is not like 5432"):
        parse_reserved_address(text, "")


def test_a_port_of_one_machine_is_closed_to_load_balancers_and_node_ports() -> None:
    found = reserved("10.0.0.1:30001", "10.0.0.9:30002", "29999-30000")
    assert found.find_on_any_machine("TCP", 30001)
    assert not found.find_on_all_machines("TCP", 30001)
    assert not found.find_on_any_machine("TCP", 30002)
    assert sorted(found.ports_of_machines_in(range(30000, 32768))) == [30000, 30001]


@pytest.mark.parametrize("entry", [{"address": "10.0.0.1 accept"}, {"ports": [1, 70000]}, {}])
def test_a_received_entry_cannot_carry_other_text_into_rules(entry: dict[str, object]) -> None:
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"entries": [{"purpose": "", **entry}]}, ReservedAddressFields)
