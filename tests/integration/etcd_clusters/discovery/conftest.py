"""The local servers that discovery asks. Nothing else is reachable."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.digitalocean import DigitalOcean, digitalocean
from tests.support.clouds.ec2 import Ec2
from tests.support.clouds.s3 import aws_server
from tests.support.network.dns import DnsServer, dns_server
from tests.support.network.loopback_only import LoopbackOnly

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="session")
def loopback() -> Iterator[LoopbackOnly]:
    """Return a network where only loopback exists."""
    with contextlib.closing(LoopbackOnly()) as network:
        yield network


@pytest.fixture(scope="session")
def aws(loopback: LoopbackOnly) -> Iterator[str]:
    """Return the address of all AWS services in that network."""
    with contextlib.ExitStack() as stack:
        with loopback.entered():
            url = stack.enter_context(aws_server())
        yield url


@pytest.fixture(autouse=True)
def no_way_out(loopback: LoopbackOnly) -> Iterator[None]:
    """Run each test in that network."""
    with loopback.entered():
        yield


@pytest.fixture
def ec2(aws: str) -> Ec2:
    """Return a network without machines."""
    return Ec2(aws)


@pytest.fixture
def dns() -> Iterator[DnsServer]:
    """Return a DNS server without records."""
    with dns_server() as server:
        yield server


@pytest.fixture
def droplets() -> Iterator[DigitalOcean]:
    """Return an account at DigitalOcean without droplets."""
    with digitalocean() as api:
        yield api
