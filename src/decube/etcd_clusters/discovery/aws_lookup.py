"""The child process that lists EC2 instances: JSON request as argument, JSON response on stdout.

botocore resolves credentials, endpoints, proxies and the region as all AWS tools do. It also signs,
retries and paginates. Each new process reloads the credentials, so expired ones are replaced.
"""

from __future__ import annotations

import gc
import os
import re
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
from botocore import exceptions
from botocore.config import Config
from botocore.session import Session
from botocore.utils import IMDSFetcher, resolve_imds_endpoint_mode

from decube.etcd_clusters.discovery.aws import LookupRequest, LookupResponse
from decube.kit.errors import DecubeError, Invalid, Unavailable
from decube.kit.net.proxies import is_exempt

if TYPE_CHECKING:
    from collections.abc import Iterable

_TIMEOUTS: Final = Config(connect_timeout=3, read_timeout=10)
# Retrying these is pointless until the configuration changes.
_CONFIGURATION_ERRORS: Final = (
    exceptions.ProfileNotFound,
    exceptions.ConfigParseError,
    exceptions.ConfigNotFound,
    exceptions.PartialCredentialsError,
    exceptions.InvalidRegionError,
    exceptions.InvalidIMDSEndpointError,
    exceptions.InvalidIMDSEndpointModeError,
    exceptions.ParamValidationError,
)
# In the value of a filter these characters are wildcards, and the last one escapes.
_SPECIAL: Final = re.compile(r"[*?\\]")


def main() -> None:
    """Run the lookup that the argument requests, and print the response."""
    # botocore's models live until the exit. Collections of them take a quarter of the CPU time.
    gc.disable()
    try:
        request = msgspec.json.decode(sys.argv[1], type=LookupRequest)
        response = LookupResponse(hosts=tuple(InstanceLookup(request).hosts()))
    except Invalid as error:
        response = LookupResponse(invalid=error.message)
    except DecubeError as error:
        response = LookupResponse(unavailable=error.message)
    except _CONFIGURATION_ERRORS as error:
        response = LookupResponse(invalid=f"AWS: {error}")
    except exceptions.NoCredentialsError:
        response = _missing_credentials_response()
    except (exceptions.BotoCoreError, exceptions.ClientError) as error:
        response = LookupResponse(unavailable=f"AWS: {error}")
    sys.stdout.buffer.write(msgspec.json.encode(response))
    gc.freeze()


class InstanceLookup:
    """One lookup of instances through the EC2 and Auto Scaling APIs."""

    def __init__(self, request: LookupRequest) -> None:
        self._request = request
        self._session = Session()
        self._region = (
            request.region
            or os.environ.get("AWS_REGION")
            or self._session.get_config_variable("region")
            or self._read_instance_metadata("placement/region", "region")
        )

    def hosts(self) -> Iterable[str]:
        """Return the private address of each instance."""
        if self._request.tags:
            return self._list_instances(
                [
                    {"Name": "instance-state-name", "Values": ["pending", "running"]},
                    *(_tag_filter(name, value) for name, value in self._request.tags.items()),
                ]
            )
        group = self._request.group or self._own_auto_scaling_group()
        members = self._group_instance_ids(group)
        return self._list_instances([{"Name": "instance-id", "Values": members}]) if members else ()

    def _list_instances(self, filters: list[dict[str, Any]]) -> Iterable[str]:
        pages = self._client("ec2").get_paginator("describe_instances").paginate(Filters=filters)
        for page in pages:
            for reservation in page["Reservations"]:
                for instance in reservation["Instances"]:
                    tags = {tag["Key"]: tag["Value"] for tag in instance.get("Tags", ())}
                    # A subnet can have IPv6 only.
                    host = instance.get("PrivateIpAddress") or instance.get("Ipv6Address")
                    if host and self._request.tags.items() <= tags.items():
                        yield host

    def _group_instance_ids(self, group: str) -> list[str]:
        """Return the ids of an Auto Scaling group's instances that are in service or pending.

        Pending ones count, because a lifecycle hook may hold them until they have found each other.
        """
        pages = self._client("autoscaling").get_paginator("describe_auto_scaling_groups")
        groups = [
            entry
            for page in pages.paginate(AutoScalingGroupNames=[group])
            for entry in page["AutoScalingGroups"]
        ]
        if not groups:
            raise Unavailable(f"AWS has no Auto Scaling group {group} in {self._region}")
        return [
            instance["InstanceId"]
            for entry in groups
            for instance in entry["Instances"]
            if instance["LifecycleState"].startswith(("InService", "Pending"))
        ]

    def _own_auto_scaling_group(self) -> str:
        instance = self._read_instance_metadata("instance-id", "matches.name")
        response = self._client("autoscaling").describe_auto_scaling_instances(
            InstanceIds=[instance]
        )
        for member in response["AutoScalingInstances"]:
            return str(member["AutoScalingGroupName"])
        raise Unavailable(
            f"this machine, {instance}, is not in an Auto Scaling group: set matches.name"
        )

    def _client(self, service: str) -> Any:  # noqa: ANN401 - botocore has no types
        create = partial(
            self._session.create_client,
            service,
            region_name=self._region,
            endpoint_url=self._request.endpoint or None,
        )
        client = create(config=_TIMEOUTS)
        # botocore would proxy loopback, and knows no networks in `NO_PROXY`.
        if is_exempt(client.meta.endpoint_url, os.environ):
            return create(config=_TIMEOUTS.merge(Config(proxies={})))
        return client

    def _read_instance_metadata(self, path: str, setting: str) -> str:
        """Read a value from EC2 instance metadata. Errors name the setting to use instead."""
        if is_metadata_disabled():
            raise Invalid(f"{setting} is missing, and AWS_EC2_METADATA_DISABLED is set")
        if value := InstanceMetadata(self._session).read(path):
            return value
        raise Unavailable(f"EC2's metadata service does not respond: outside of EC2, set {setting}")


class InstanceMetadata(IMDSFetcher):  # type: ignore[misc]  # botocore has no types
    """A client of EC2's instance metadata service, at the endpoint used for credentials."""

    def __init__(self, session: Session) -> None:
        names = ("ec2_metadata_service_endpoint", "ec2_metadata_v1_disabled")
        super().__init__(
            timeout=session.get_config_variable("metadata_service_timeout"),
            num_attempts=session.get_config_variable("metadata_service_num_attempts"),
            config={
                "ec2_metadata_service_endpoint_mode": resolve_imds_endpoint_mode(session),
                **{name: session.get_config_variable(name) for name in names},
            },
        )

    def read(self, path: str) -> str | None:
        """Return an instance metadata value, None if the service does not respond."""
        try:
            token = self._fetch_metadata_token()
            return str(self._get_request(f"latest/meta-data/{path}", None, token).text)
        except self._RETRIES_EXCEEDED_ERROR_CLS, exceptions.MetadataRetrievalError:
            return None


def is_metadata_disabled() -> bool:
    """Return whether `AWS_EC2_METADATA_DISABLED` forbids using instance metadata."""
    return os.environ.get("AWS_EC2_METADATA_DISABLED", "").lower() == "true"


def _tag_filter(name: str, value: str) -> dict[str, Any]:
    """Return an EC2 filter for a tag value. With wildcard characters it may match more."""
    return {"Name": f"tag:{name}", "Values": [_SPECIAL.sub("?", value)]}


def _missing_credentials_response() -> LookupResponse:
    reason = "there are no credentials for AWS: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    if is_metadata_disabled():
        return LookupResponse(invalid=reason)
    return LookupResponse(unavailable=f"{reason}, or give this machine a role")


if __name__ == "__main__":
    main()
