"""The schema of `cluster.yaml`, and its parser.

e2d's files load unchanged. e2d matched keys case-insensitively, so this does too. New files have
`apiVersion: decube/v1`; the only difference is the default of `restore`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta

from decube.etcd_clusters.backups.settings import BackupSettings
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.kit.durations import Duration, parse_duration
from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address, parse_address

NEW_VERSION: Final = "decube/v1"
E2D_VERSIONS: Final = ("", "e2d.crit.sh/v1alpha1")

# The default ports of addresses. All but `apiAddr` come from e2d.
_DEFAULT_PORTS: Final = {
    "clientAddr": 2379,
    "peerAddr": 2380,
    "gossipAddr": 7980,
    "apiAddr": 8008,
    "addr": 4001,
}

LogLevel = Literal["debug", "info", "warn", "error"]


class _Section(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True
):
    """The base of all sections of `cluster.yaml`."""


class MetricsSection(_Section, frozen=True, kw_only=True):
    """The section `metrics`: etcd's own metrics, on a port without client certificates."""

    addr: Annotated[
        Address | None, Meta(description="IP address; the port is 4001 by default. Empty: none")
    ] = None
    type: Literal["", "basic", "extensive"] = ""
    disable_auth: bool = False


class GossipSection(_Section, frozen=True, kw_only=True):
    """The section `gossip`: the encryption of traffic between managers."""

    keys: Annotated[
        tuple[str, ...],
        Meta(description="Secrets of all machines. The first encrypts, all decrypt"),
    ] = ()
    key_file: Annotated[str, Meta(description="A file with one secret on each line")] = ""


class EtcdSection(_Section, frozen=True, kw_only=True):
    """The section `etcd`: the etcd binary and its flags."""

    binary: Annotated[str, Meta(description="Path of etcd. Empty: found on PATH")] = ""
    binaries: Annotated[
        str,
        Meta(description="Directory or pattern with more versions, such as /opt/etcd-*/etcd"),
    ] = ""
    heartbeat_interval: Annotated[int, Meta(description="In ms. 0: the default of etcd", ge=0)] = 0
    election_timeout: Annotated[int, Meta(description="In ms. 0: the default of etcd", ge=0)] = 0
    quota_backend_bytes: Annotated[int, Meta(ge=0)] = 0
    username: Annotated[
        str, Meta(description="User with the role root, once authentication is enabled")
    ] = ""
    password_file: Annotated[str, Meta(description="File with the password of that user")] = ""
    flags: Annotated[
        Mapping[str, str], Meta(description="Other flags of etcd, without dashes")
    ] = {}


class DiscoverySection(DiscoverySettings, frozen=True, kw_only=True):
    """The section `discovery`. e2d's `bootstrapTimeout` is accepted, but has no effect."""

    bootstrap_timeout: Duration = parse_duration("30m")


class DefragmentationSection(_Section, frozen=True, kw_only=True):
    """The section `defragmentation`: when a member's database is defragmented."""

    free_share: Annotated[float, Meta(description="Free share of the file", ge=0.05, le=1)] = 0.5
    min_size: Annotated[int, Meta(description="Smallest file, in bytes", ge=0)] = 256 << 20
    interval: Annotated[
        Duration, Meta(description="At most once in this time for each member. 0: never")
    ] = parse_duration("24h")


class ClusterFile(_Section, frozen=True, kw_only=True):
    """The content of `cluster.yaml`."""

    api_version: str = ""
    kind: str = ""
    data_dir: str = "data"
    cluster_name: Annotated[
        str, Meta(description="Machines of another name are ignored", max_length=253)
    ] = ""
    override_name: Annotated[str, Meta(description="Member name. Empty: the host's name")] = ""
    required_cluster_size: Literal[1, 3, 5] = 1
    client_addr: Address = Address("0.0.0.0", 2379)  # noqa: S104 - e2d's default
    peer_addr: Address = Address("0.0.0.0", 2380)  # noqa: S104
    gossip_addr: Address = Address("0.0.0.0", 7980)  # noqa: S104
    api_addr: Annotated[
        Address | None, Meta(description="HTTP API of the manager, for load balancers")
    ] = None
    ca_cert: str = ""
    ca_key: str = ""
    health_check_interval: Duration = parse_duration("1m")
    health_check_timeout: Duration = parse_duration("5m")
    discovery: DiscoverySection = DiscoverySection()
    gossip: GossipSection = GossipSection()
    etcd: EtcdSection = EtcdSection()
    metrics: MetricsSection = MetricsSection()
    snapshot: BackupSettings = BackupSettings()
    restore: Literal["", "auto", "ask", "never"] = ""
    keep_etcd_running: bool = False
    compaction_interval: Duration = parse_duration("0")
    defragmentation: DefragmentationSection = DefragmentationSection()
    unsafe_no_fsync: bool = False
    disable_pre_vote: bool = False
    etcd_log_level: LogLevel = "warn"
    memberlist_log_level: str = ""


def read_cluster_file(text: str, name: str) -> ClusterFile:
    """Parse the text of `cluster.yaml`. Raises `Invalid`, naming the wrong key."""
    from decube.kit.documents.yaml_reader import YamlError, parse_document  # noqa: PLC0415 - only here

    try:
        content = parse_document(text)
    except YamlError as error:
        raise Invalid(f"{name} is not valid YAML: {error}") from error
    if content is None:
        content = {}
    if not isinstance(content, dict):
        raise Invalid(f"{name} has no keys with values")
    try:
        file = msgspec.convert(
            _normalize_keys(content, ClusterFile), ClusterFile, strict=False, dec_hook=_decode_value
        )
    except msgspec.ValidationError as error:
        raise Invalid(f"{name}: {_format_validation_error(error)}", field="config") from error
    if file.api_version not in (*E2D_VERSIONS, NEW_VERSION):
        raise Invalid(
            f'{name}: apiVersion "{file.api_version}" is unknown: write {NEW_VERSION}',
            field="apiVersion",
        )
    return file


def _normalize_keys(content: Mapping[Any, Any], section: type[msgspec.Struct]) -> dict[str, Any]:
    """Normalize the case of keys, drop empty values, and add default ports to addresses.

    Raises `ValidationError` for two spellings of one key.
    """
    fields = {field.encode_name.casefold(): field for field in msgspec.structs.fields(section)}
    normalized: dict[str, Any] = {}
    for key, value in content.items():
        field = fields.get(str(key).casefold())
        if value is None or (field and field.encode_name in _DEFAULT_PORTS and value == ""):
            continue
        name = field.encode_name if field is not None else str(key)
        if name in normalized:
            raise msgspec.ValidationError(f'the key "{name}" is there twice, once as "{key}"')
        if field is not None and name in _DEFAULT_PORTS:
            normalized[name] = _with_default_port(value, _DEFAULT_PORTS[name])
        elif field is not None and isinstance(value, dict) and _is_config_section(field.type):
            normalized[name] = _normalize_keys(value, field.type)
        else:
            normalized[name] = value
    return normalized


def _with_default_port(value: object, port: int) -> str:
    """Return an address as `host:port`, from a string that may lack the port or from a mapping."""
    if isinstance(value, dict):
        host, port = str(value.get("host") or ""), value.get("port") or port
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    address = str(value).strip()
    has_port = address.isdecimal() or ":" in address.rpartition("]")[2]
    return address if has_port else f"{address}:{port}"


def _is_config_section(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)


def _decode_value(kind: type, value: object) -> object:
    """Decode durations and addresses, as a msgspec `dec_hook`."""
    if kind is Duration:
        return parse_duration(str(value))
    if kind is Address:
        return parse_address(str(value))
    raise NotImplementedError(kind)


def _format_validation_error(error: msgspec.ValidationError) -> str:
    reason, _, path = str(error).partition(" - at `$")
    key = path.removesuffix("`").removeprefix(".")
    return f"{key}: {reason}" if key else reason
