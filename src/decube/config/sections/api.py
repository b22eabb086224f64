"""Section `api`: the REST and gRPC APIs."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, integer_setting, string_setting
from decube.kit.durations import Duration, parse_duration
from decube.kit.net.addresses import Address

_MIB = 1 << 20


class RestSettings(Section, frozen=True, kw_only=True):
    """The REST API."""

    enabled: Annotated[bool, Meta(description="Whether the REST API is served.")] = True
    address: Annotated[Address, Meta(description="Address of the listener.")] = Address(
        "127.0.0.1", 8080
    )
    advertise_address: Annotated[
        str,
        string_setting(
            "`host:port` by which others reach the REST API, if its port is mapped. Empty: "
            "`node.advertise_host` and the port of the listener.",
            parsers.read_destination,
        ),
    ] = ""
    cors_origins: Annotated[
        tuple[str, ...],
        string_setting(
            "Origins whose web pages may call the API, like https://console.example. With `*`, "
            "every page that a user opens can change an API without authentication.",
            parsers.read_origin,
        ),
    ] = ()
    cors_headers: Annotated[
        tuple[str, ...],
        string_setting(
            "Request headers that these web pages may send, in addition to those that browsers "
            "always allow.",
            parsers.read_header,
        ),
    ] = ("Authorization", "Content-Type", "If-Match", "If-None-Match", "X-Request-ID")
    allowed_hosts: Annotated[
        tuple[str, ...],
        string_setting(
            "Host names that a listener on loopback accepts in addition to those of loopback, for "
            "example the public name of a proxy on this machine. Other listeners accept all names.",
            parsers.read_host,
        ),
    ] = ()
    cluster_managers: Annotated[
        tuple[str, ...],
        string_setting(
            "Managers of etcd clusters (`decube cluster run`) that the web page shows: the "
            "`apiAddr` of one machine of each cluster, or of several.",
            parsers.read_destination,
        ),
    ] = ()
    max_body_bytes: Annotated[int, integer_setting("Maximum size of a request body.")] = _MIB
    max_connections: Annotated[
        int, integer_setting("Maximum number of connections; at most half of the open files.")
    ] = 8192
    timeout: Annotated[
        Duration,
        Meta(description="Time that a client has to send a request, or to accept a chunk."),
    ] = parse_duration("15s")
    idle_timeout: Annotated[
        Duration,
        Meta(
            description="Time after which a connection without requests is closed. Set it above "
            "the time for which a load balancer reuses its connections."
        ),
    ] = parse_duration("75s")


class GrpcSettings(Section, frozen=True, kw_only=True):
    """The gRPC API."""

    enabled: Annotated[bool, Meta(description="Whether the gRPC API is served.")] = True
    address: Annotated[Address, Meta(description="Address of the listener.")] = Address(
        "127.0.0.1", 9090
    )
    advertise_address: Annotated[
        str,
        string_setting(
            "`host:port` by which others reach the gRPC API, if its port is mapped. Empty: "
            "`node.advertise_host` and the port of the listener.",
            parsers.read_destination,
        ),
    ] = ""
    max_message_bytes: Annotated[int, integer_setting("Maximum size of a client's message.")] = _MIB


class ApiSettings(Section, frozen=True, kw_only=True):
    """The APIs for users."""

    rest: RestSettings = RestSettings()
    grpc: GrpcSettings = GrpcSettings()
    port_memory_bytes: Annotated[
        int,
        integer_setting(
            "Memory that the clients of each port (etcd, REST, gRPC) can make the server hold; "
            "twice as much for Kubernetes. Values below 16 MiB count as 16 MiB. 0: an eighth of "
            "the machine's memory, from 128 MiB to 1 GiB.",
            least=0,
        ),
    ] = 0
