"""Machines at AWS: moto's EC2 and Auto Scaling, and a metadata service for one of them.

moto's own metadata service has the same instance for every machine.
"""

from __future__ import annotations

import itertools
import json
import os
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import boto3
from tests.support.network.http_server import responding, send

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from http.server import BaseHTTPRequestHandler

REGION: Final = "eu-west-1"
_KEYS: Final = {"AWS_ACCESS_KEY_ID": "AKIATESTS", "AWS_SECRET_ACCESS_KEY": "of-no-worth"}
_IMAGE: Final = "ami-12c6146b"
_IMDS_TOKEN: Final = "of-this-test"  # noqa: S105
_FACTS: Final = "/latest/meta-data/"
_ROLE: Final = f"{_FACTS}iam/security-credentials/"
_networks = itertools.count()


class Ec2:
    """One network of machines. Their addresses begin with 10.0."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.compute = self._client("ec2")
        self._scaling = self._client("autoscaling")
        network = self.compute.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        subnet = self.compute.create_subnet(VpcId=network, CidrBlock="10.0.0.0/16")["Subnet"]
        self._subnet = subnet["SubnetId"]
        self.name = f"cluster-{next(_networks)}"

    @property
    def environment(self) -> dict[str, str]:
        """The variables of a process that has keys and does not ask the metadata service."""
        return {**_without_files(), **_KEYS, "AWS_ENDPOINT_URL": self.url, "AWS_REGION": REGION}

    def run(self, host: str, tags: Mapping[str, str] | None = None) -> str:
        """Start a machine and return its id."""
        named = [{"Key": key, "Value": value} for key, value in (tags or {}).items()]
        started = self.compute.run_instances(
            ImageId=_IMAGE,
            MinCount=1,
            MaxCount=1,
            SubnetId=self._subnet,
            PrivateIpAddress=host,
            TagSpecifications=[{"ResourceType": "instance", "Tags": named}] if named else [],
        )
        return str(started["Instances"][0]["InstanceId"])

    def create_group(self) -> None:
        """Create an Auto Scaling group without machines, with the name of this network."""
        self._scaling.create_launch_configuration(
            LaunchConfigurationName=self.name, ImageId=_IMAGE, InstanceType="t3.micro"
        )
        self._scaling.create_auto_scaling_group(
            AutoScalingGroupName=self.name,
            LaunchConfigurationName=self.name,
            VPCZoneIdentifier=self._subnet,
            MinSize=0,
            MaxSize=20,
        )

    def attach(self, *instances: str) -> None:
        """Add machines to the group, which has no others in service."""
        self._scaling.attach_instances(AutoScalingGroupName=self.name, InstanceIds=instances)
        # moto counts those in standby too, and would replace them.
        self._scaling.set_desired_capacity(
            AutoScalingGroupName=self.name, DesiredCapacity=len(instances)
        )

    def pause(self, *instances: str) -> None:
        """Take machines of the group out of service."""
        self._scaling.enter_standby(
            AutoScalingGroupName=self.name,
            InstanceIds=instances,
            ShouldDecrementDesiredCapacity=True,
        )

    def _client(self, service: str) -> Any:  # noqa: ANN401 - boto3 has no types
        return boto3.client(
            service,
            endpoint_url=self.url,
            region_name=REGION,
            aws_access_key_id=_KEYS["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=_KEYS["AWS_SECRET_ACCESS_KEY"],
        )


class Metadata:
    """The metadata service as one machine sees it, with the keys of its role."""

    def __init__(self, instance: str) -> None:
        self.url = ""
        self._facts = {
            f"{_FACTS}instance-id": instance,
            f"{_FACTS}placement/region": REGION,
            _ROLE: "etcd",
            f"{_ROLE}etcd": json.dumps(
                {
                    "AccessKeyId": _KEYS["AWS_ACCESS_KEY_ID"],
                    "SecretAccessKey": _KEYS["AWS_SECRET_ACCESS_KEY"],
                    "Token": "of-a-role",
                    "Expiration": "2099-01-01T00:00:00Z",
                }
            ),
        }

    @property
    def environment(self) -> dict[str, str]:
        """The variables of a process that asks this service for everything."""
        return {
            **_without_files(),
            "AWS_EC2_METADATA_DISABLED": "false",
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": self.url,
        }

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        """Respond to a request, which needs a token as in the second version of the service."""
        fact = self._facts.get(request.path)
        if request.command == "PUT" and request.path == "/latest/api/token":
            send(request, _IMDS_TOKEN.encode())
        elif request.headers["x-aws-ec2-metadata-token"] != _IMDS_TOKEN:
            send(request, b"", 401)
        else:
            send(request, (fact or "").encode(), 200 if fact else 404)


@contextmanager
def metadata_of(instance: str) -> Iterator[Metadata]:
    """Run the metadata service of a machine."""
    service = Metadata(instance)
    with responding(service.respond) as address:
        service.url = f"http://{address}"
        yield service


def _without_files() -> dict[str, str]:
    """Return this process' variables, without the developer's own settings for AWS."""
    files = dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"), os.devnull)
    return {**os.environ, **files, "AWS_MAX_ATTEMPTS": "1"}
