"""Discovers EC2 instances, by tags or by Auto Scaling group.

botocore takes 50 MB of memory, more than the rest of a manager. So each lookup runs in a
short-lived child process, `aws_lookup`.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

import msgspec

from decube.etcd_clusters.process.child_process import run
from decube.kit.errors import Invalid, Unavailable
from decube.kit.net.addresses import Address
from decube.kit.process.installed_package import installed_package
from decube.kit.process.interpreter import python_command

if TYPE_CHECKING:
    from decube.etcd_clusters.discovery.settings import DiscoverySettings

GROUP_NAME: Final = "name"
_RESPONSE_BYTES_MAX: Final = 1 << 20


def open_instances(
    settings: DiscoverySettings, port: int, environment: Mapping[str, str]
) -> Ec2Discovery:
    """Return the EC2 discovery for the settings. Raises `Invalid`, also without botocore."""
    if find_spec("botocore") is None:
        raise Invalid(
            f"discovery: the type {settings.type} needs the package botocore",
            field="discovery.type",
            hint="install it next to DeCube: pip install botocore",
        )
    request = LookupRequest(region=settings.region, endpoint=settings.endpoint)
    if settings.type == "aws/tags":
        request = msgspec.structs.replace(request, tags=settings.matches)
    elif unknown := settings.matches.keys() - {GROUP_NAME}:
        raise Invalid(
            f"discovery: matches has {', '.join(sorted(unknown))}: for {settings.type} it can only "
            f"have {GROUP_NAME}, the name of the group",
            field="discovery.matches",
        )
    else:
        request = msgspec.structs.replace(request, group=settings.matches.get(GROUP_NAME, ""))
    return Ec2Discovery(request, port, environment, settings.metadata_endpoint)


class Ec2Discovery:
    """Discovers EC2 instances by running the `aws_lookup` process."""

    def __init__(
        self,
        request: LookupRequest,
        port: int,
        environment: Mapping[str, str],
        metadata_endpoint: str,
    ) -> None:
        self._request = msgspec.json.encode(request).decode()
        self._port = port
        self._environment = environment
        self._metadata = (
            {"AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata_endpoint} if metadata_endpoint else {}
        )

    async def find(self) -> tuple[str, ...]:
        """Return the private address of each instance."""
        # -P: the current directory contains no modules.
        command = python_command("-m", f"{__package__}.aws_lookup", self._request)
        result = await run(
            command, {**self._environment, **self._metadata}, output_bytes_max=_RESPONSE_BYTES_MAX
        )
        try:
            response = msgspec.json.decode(result.output, type=LookupResponse)
        except msgspec.DecodeError as error:
            failure = installed_package().explain(f"the search at AWS failed: {result.reason}")
            raise Unavailable(failure) from error
        if response.invalid:
            raise Invalid(response.invalid, field="discovery")
        if response.unavailable:
            raise Unavailable(response.unavailable)
        return tuple(str(Address(host, self._port)) for host in response.hosts)


class LookupRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The input of `aws_lookup`: the tags that instances must have, or an Auto Scaling group.

    With neither, it uses this machine's own group.
    """

    tags: Mapping[str, str] = {}
    group: str = ""
    region: str = ""
    endpoint: str = ""


class LookupResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The output of `aws_lookup`: the hosts, or the message of a transient or permanent error."""

    hosts: tuple[str, ...] = ()
    unavailable: str = ""
    invalid: str = ""
