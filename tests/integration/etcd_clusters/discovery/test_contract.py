"""The contract that all ways to find machines meet, against real local servers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.clouds.digitalocean import TOKEN
from tests.support.clouds.ec2 import metadata_of

from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.clouds.digitalocean import DigitalOcean
    from tests.support.clouds.ec2 import Ec2, Metadata
    from tests.support.network.dns import DnsServer

    from decube.etcd_clusters.discovery.discovery import Discovery

NAME = "etcd.example.com"
CLOSED = "http://127.0.0.1:9"


class Machines(ABC):
    """The machines of a cluster, as one method finds them."""

    def __init__(
        self, settings: dict[str, object], environment: dict[str, str] | None = None
    ) -> None:
        self._settings = settings
        self.environment = environment or {}

    def discovery(self, *peers: str) -> Discovery:
        """Read the settings as from a file, and open the method."""
        settings = msgspec.convert({**self._settings, "initialPeers": peers}, DiscoverySettings)
        return open_discovery(settings, 7980, self.environment)

    @abstractmethod
    def replace(self, *hosts: str) -> None:
        """Let exactly these machines exist."""

    @abstractmethod
    def fail(self) -> None:
        """Let the source of the addresses fail."""


class InDns(Machines):
    def __init__(self, dns: DnsServer, kind: str) -> None:
        super().__init__({"type": kind, "dnsName": NAME, "resolver": dns.address})
        self._dns = dns

    def replace(self, *hosts: str) -> None:
        self._dns.hosts = {NAME: hosts}
        self._dns.services = {NAME: tuple((host, 7980) for host in hosts)}

    def fail(self) -> None:
        self._dns.fails = True


class InFile(Machines):
    def __init__(self, file: Path, settings: dict[str, object]) -> None:
        super().__init__(settings, {"PATH": "/usr/bin:/bin"})
        self._file = file

    def replace(self, *hosts: str) -> None:
        self._file.write_text("".join(f"{host}\n" for host in hosts))

    def fail(self) -> None:
        self._file.unlink()


class WithTags(Machines):
    def __init__(self, ec2: Ec2) -> None:
        self._tags = {"Name": ec2.name, "Email": "admin@example.com"}
        super().__init__({"type": "aws/tags", "matches": self._tags}, ec2.environment)
        self._ec2 = ec2
        self._running: list[str] = []

    def replace(self, *hosts: str) -> None:
        if self._running:
            self._ec2.compute.terminate_instances(InstanceIds=self._running)
        self._running = [self._ec2.run(host, self._tags) for host in hosts]

    def fail(self) -> None:
        self.environment["AWS_ENDPOINT_URL"] = CLOSED


class InOwnGroup(Machines):
    """The group of this machine, which is itself in standby."""

    def __init__(self, ec2: Ec2, own: str, metadata: Metadata) -> None:
        settings = {"type": "aws/autoscaling-group", "metadataEndpoint": metadata.url}
        environment = {**metadata.environment, "AWS_EC2_METADATA_SERVICE_ENDPOINT": CLOSED}
        super().__init__(settings, {**environment, "AWS_ENDPOINT_URL": ec2.url})
        self._ec2 = ec2
        ec2.create_group()
        ec2.attach(own)
        self._running = [own]

    def replace(self, *hosts: str) -> None:
        if self._running:
            self._ec2.pause(*self._running)
        self._running = [self._ec2.run(host) for host in hosts]
        if self._running:
            self._ec2.attach(*self._running)

    def fail(self) -> None:
        self.environment["AWS_ENDPOINT_URL"] = CLOSED


class AtDigitalOcean(Machines):
    def __init__(self, api: DigitalOcean) -> None:
        settings = {"type": "digitalocean/tags", "matches": {"etcd": ""}, "endpoint": api.url}
        super().__init__(settings, {"DIGITALOCEAN_ACCESS_TOKEN": TOKEN})
        self._api = api

    def replace(self, *hosts: str) -> None:
        self._api.droplets = []
        for host in hosts:
            self._api.add("etcd", private=host)

    def fail(self) -> None:
        self._api.status = 503


KINDS = (
    "dns/a",
    "dns/srv",
    "file",
    "command",
    "aws/autoscaling-group",
    "aws/tags",
    "digitalocean/tags",
)


@pytest.fixture(params=KINDS)
def machines(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Machines]:
    """Return the machines of each method."""
    file = tmp_path / "machines"
    match request.param:
        case "file":
            yield InFile(file, {"type": "file", "file": str(file)})
        case "command":
            yield InFile(file, {"type": "command", "command": ["cat", str(file)]})
        case "aws/tags":
            yield WithTags(request.getfixturevalue("ec2"))
        case "aws/autoscaling-group":
            ec2 = request.getfixturevalue("ec2")
            own = ec2.run("10.0.9.9")
            with metadata_of(own) as metadata:
                yield InOwnGroup(ec2, own, metadata)
        case "digitalocean/tags":
            yield AtDigitalOcean(request.getfixturevalue("droplets"))
        case kind:
            yield InDns(request.getfixturevalue("dns"), kind)


async def test_each_search_finds_the_machines_of_that_moment(machines: Machines) -> None:
    machines.replace("10.0.0.13", "10.0.0.11", "10.0.0.12")
    discovery = machines.discovery()
    assert await discovery.find() == ("10.0.0.11:7980", "10.0.0.12:7980", "10.0.0.13:7980")
    machines.replace("10.0.0.14", "10.0.0.15")
    assert await discovery.find() == ("10.0.0.14:7980", "10.0.0.15:7980")
    machines.replace()
    assert await discovery.find() == ()


async def test_a_source_that_fails_is_unavailable(machines: Machines) -> None:
    """With `initialPeers`, a failure passed for a complete list."""
    machines.replace("10.0.0.11", "10.0.0.12")
    with_peers = machines.discovery("10.0.0.12", "node-1")
    assert await with_peers.find() == ("10.0.0.11:7980", "10.0.0.12:7980", "node-1:7980")
    machines.fail()
    with pytest.raises(Unavailable):
        await with_peers.find()


async def test_static_peers_are_found_without_a_source() -> None:
    settings = DiscoverySettings(initial_peers=("10.0.0.12", "10.0.0.11:1", "10.0.0.12:7980"))
    assert await open_discovery(settings, 7980).find() == ("10.0.0.11:1", "10.0.0.12:7980")
