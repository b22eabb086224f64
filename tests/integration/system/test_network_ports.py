"""The ports of tests' servers, after a test has had a network of its own."""

from __future__ import annotations

import pytest
from tests.unit.test_ports import PORTS, PROGRAM, START, ports_of_two

AFTER_ANOTHER_NETWORK = f"""\
from tests.support.network.loopback_only import LoopbackOnly
{START}
with LoopbackOnly().entered():
    free_port()
{PROGRAM}"""


@pytest.mark.requires("network namespaces")
def test_ports_of_another_network_are_not_reserved_here() -> None:
    """Servers of concurrent tests got the same port after a test with its own network."""
    given = ports_of_two(AFTER_ANOTHER_NETWORK)
    assert len(set(given)) == len(given) == 2 * PORTS
