"""The examples of e2d's manual, unchanged. With e2d no cluster could start from the last three."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import yaml
from tests.support.clouds.digitalocean import TOKEN
from tests.support.clouds.ec2 import metadata_of

from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.support.clouds.digitalocean import DigitalOcean
    from tests.support.clouds.ec2 import Ec2

PEERS = """
requiredClusterSize: 3
discovery:
  initialPeers:
    - 10.0.2.15:7980
    - 10.0.2.17:7980
"""
GROUP = """
requiredClusterSize: 3
discovery:
  type: aws/autoscaling-group

  # optionally provide the name of the ASG, otherwise will default to detecting
  # the ASG for the EC2 instance
  matches:
    name: my-asg
"""
TAGS = """
requiredClusterSize: 3
discovery:
  type: aws/tags
  matches:
    Name: my-cluster
    Email: admin@example.com
"""
# The manual has only the name of this type. e2d's code searches the first key.
DROPLETS = """
requiredClusterSize: 3
discovery:
  type: digitalocean/tags
  extraArgs:
    my-cluster: ""
"""
FOUND = ("10.0.2.15:7980", "10.0.2.16:7980", "10.0.2.17:7980")
HOSTS = ("10.0.2.15", "10.0.2.16", "10.0.2.17")


async def find(file: str, environment: Mapping[str, str] | None = None) -> tuple[str, ...]:
    settings = msgspec.convert(yaml.safe_load(file)["discovery"], DiscoverySettings)
    return await open_discovery(settings, 7980, environment or {}).find()


async def test_initial_peers() -> None:
    assert await find(PEERS) == ("10.0.2.15:7980", "10.0.2.17:7980")


async def test_auto_scaling_group(ec2: Ec2) -> None:
    ec2.name = "my-asg"
    ec2.create_group()
    instances = [ec2.run(host) for host in HOSTS]
    ec2.attach(*instances)
    assert await find(GROUP, ec2.environment) == FOUND
    unnamed = GROUP.partition("  matches:")[0]
    with metadata_of(instances[0]) as metadata:
        environment = {**metadata.environment, "AWS_ENDPOINT_URL": ec2.url}
        assert await find(unnamed, environment) == FOUND


async def test_tags(ec2: Ec2) -> None:
    """e2d searched either tag, so it found machines of other clusters."""
    for host in HOSTS:
        ec2.run(host, {"Name": "my-cluster", "Email": "admin@example.com"})
    ec2.run("10.0.2.18", {"Name": "other-cluster", "Email": "admin@example.com"})
    assert await find(TAGS, ec2.environment) == FOUND


async def test_droplets(droplets: DigitalOcean) -> None:
    for host in HOSTS:
        droplets.add("my-cluster", private=host)
    environment = {"ACCESS_TOKEN": TOKEN, "DIGITALOCEAN_API_URL": droplets.url}
    assert await find(DROPLETS, environment) == FOUND
