from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import parse_qs

import pytest
from tests.support.clouds.ec2 import metadata_of
from tests.support.network.http_server import responding, send

from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from collections.abc import Mapping
    from http.server import BaseHTTPRequestHandler

    from tests.support.clouds.ec2 import Ec2

TAGS = DiscoverySettings(type="aws/tags", matches={"Name": "etcd"})


async def find(settings: DiscoverySettings, environment: Mapping[str, str]) -> tuple[str, ...]:
    return await open_discovery(settings, 7980, environment).find()


async def test_a_named_group_needs_no_metadata(ec2: Ec2) -> None:
    """e2d ignored the name, and always asked the metadata service for the group."""
    ec2.create_group()
    ec2.attach(ec2.run("10.0.0.1"), ec2.run("10.0.0.2"))
    settings = DiscoverySettings(type="aws/autoscaling-group", matches={"name": ec2.name})
    assert await find(settings, ec2.environment) == ("10.0.0.1:7980", "10.0.0.2:7980")


async def test_machines_that_start_are_found_and_those_that_end_are_not(ec2: Ec2) -> None:
    """A group can wait until its new machines have formed a cluster. moto has no such states."""
    states = ("InService", "Pending", "Pending:Wait", "Standby", "Terminating:Wait")
    members = "".join(
        f"<member><InstanceId>i-{state}</InstanceId><LifecycleState>{state}</LifecycleState></member>"
        for state in states
    )
    group = (
        "<DescribeAutoScalingGroupsResponse><DescribeAutoScalingGroupsResult><AutoScalingGroups>"
        f"<member><Instances>{members}</Instances></member>"
        "</AutoScalingGroups></DescribeAutoScalingGroupsResult></DescribeAutoScalingGroupsResponse>"
    )
    no_instances = "<DescribeInstancesResponse><reservationSet/></DescribeInstancesResponse>"
    asked: list[str] = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        query = parse_qs(request.rfile.read(int(request.headers["content-length"])).decode())
        is_group = query["Action"] == ["DescribeAutoScalingGroups"]
        asked.extend(one for name, (one,) in query.items() if name.startswith("Filter.1.Value."))
        send(request, (group if is_group else no_instances).encode())

    settings = DiscoverySettings(type="aws/autoscaling-group", matches={"name": "etcd"})
    with responding(respond) as address:
        await find(settings, {**ec2.environment, "AWS_ENDPOINT_URL": f"http://{address}"})
    assert asked == ["i-InService", "i-Pending", "i-Pending:Wait"]


async def test_tags_match_exactly_and_all(ec2: Ec2) -> None:
    """In EC2's filters some characters are wildcards."""
    value = r"a*b?c\d"
    ec2.run("10.0.0.1", {"Name": value, "Stage": ec2.name})
    ec2.run("10.0.0.2", {"Name": value})
    ec2.run("10.0.0.3", {"Name": r"axbxc\d", "Stage": ec2.name})
    matches = {"Name": value, "Stage": ec2.name}
    settings = DiscoverySettings(type="aws/tags", matches=matches)
    assert await find(settings, ec2.environment) == ("10.0.0.1:7980",)


async def test_all_pages_are_read(ec2: Ec2) -> None:
    """Moto sends 100 machines at once."""
    tags = {"Name": ec2.name}
    hosts = [f"10.0.1.{number}" for number in range(1, 102)]
    for host in hosts:
        ec2.run(host, tags)
    found = await find(DiscoverySettings(type="aws/tags", matches=tags), ec2.environment)
    assert found == tuple(sorted(f"{host}:7980" for host in hosts))


async def test_settings_go_before_variables(ec2: Ec2) -> None:
    ec2.run("10.0.0.1", {"Name": ec2.name})
    others = {"AWS_REGION": "us-east-1", "AWS_ENDPOINT_URL_EC2": "http://127.0.0.1:9"}
    settings = DiscoverySettings(
        type="aws/tags", matches={"Name": ec2.name}, region="eu-west-1", endpoint=ec2.url
    )
    assert await find(settings, {**ec2.environment, **others}) == ("10.0.0.1:7980",)


async def test_a_machine_without_a_group_is_told_what_to_set(ec2: Ec2) -> None:
    settings = DiscoverySettings(type="aws/autoscaling-group")
    own = ec2.run("10.0.0.1")
    with metadata_of(own) as metadata:
        environment = {**metadata.environment, "AWS_ENDPOINT_URL": ec2.url}
        with pytest.raises(Unavailable, match=f"{own}, is not in an .*: set matches.name"):
            await find(settings, environment)
    with pytest.raises(Unavailable, match=r"does not respond: outside of EC2, set matches.name"):
        await find(settings, {**environment, "AWS_REGION": "eu-west-1"})


async def test_disabled_metadata_is_not_asked(ec2: Ec2) -> None:
    environment = {**ec2.environment, "AWS_EC2_METADATA_DISABLED": "true"}
    with pytest.raises(Invalid, match=r"matches.name is missing, and AWS_EC2_METADATA_DISABLED"):
        await find(DiscoverySettings(type="aws/autoscaling-group"), environment)
    with pytest.raises(Invalid, match="region is missing"):
        await find(TAGS, {**environment, "AWS_REGION": ""})
    with pytest.raises(Invalid, match="no credentials for AWS: set AWS_ACCESS_KEY_ID"):
        await find(TAGS, {**environment, "AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""})


@pytest.mark.parametrize(
    ("status", "code"),
    [(503, "RequestLimitExceeded"), (400, "RequestExpired"), (403, "UnauthorizedOperation")],
)
async def test_rejected_requests_may_succeed_later(ec2: Ec2, status: int, code: str) -> None:
    """Limits and permissions change at AWS, and the next search reads new credentials."""
    body = f"<Response><Errors><Error><Code>{code}</Code></Error></Errors></Response>".encode()
    with responding(lambda request: send(request, body, status)) as address:
        environment = {**ec2.environment, "AWS_ENDPOINT_URL": f"http://{address}"}
        with pytest.raises(Unavailable, match=f"{code}.*DescribeInstances"):
            await find(TAGS, environment)


async def test_an_unknown_profile_is_invalid(ec2: Ec2) -> None:
    with pytest.raises(Invalid, match=r"AWS: The config profile .nobody. could not be found"):
        await find(TAGS, {**ec2.environment, "AWS_PROFILE": "nobody"})
