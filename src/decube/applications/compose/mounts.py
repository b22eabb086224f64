"""Lists a service's mounts, in which a volume with `driver_opts` is what those make of it.

Docker's driver `local` passes them to `mount`. So such a volume is a bind mount, a tmpfs, or has
the type `nfs` with an export. One that cannot work here has the type `error`, with a `reason`.
"""

from __future__ import annotations

import os
import re
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.compose.project import Model, Project, Service

_SIZE: Final = re.compile(r"([0-9]+)([kmg]?)", re.IGNORECASE)
_TMPFS_OPTIONS: Final = frozenset({"size", "uid", "gid", "mode", "exec", "noatime"})
"""Except for the size they need no translation, because every user may write."""
_NFS_OPTIONS: Final = frozenset(
    {"addr", "vers", "nfsvers", "rsize", "wsize", "timeo", "retrans", "hard", "soft", "intr"}
    | {"nointr", "tcp", "lock", "nolock", "async", "noatime", "nodiratime", "relatime"}
)
"""Except for the address, the node negotiates these, or they change neither data nor access."""
_DEVICE_TYPES: Final = {
    "Directory": re.compile(r"/dev/(dri|snd|input|dvb|vfio|infiniband|bus|bus/usb(/\d+)?)/?"),
    "BlockDevice": re.compile(
        r"/dev/((sd|vd|xvd)[a-z]|(sr|md|loop|nbd|mmcblk|nvme\d+n)\d|disk/).*"
    ),
    "CharDevice": re.compile(r"/.*"),
}
"""With a type, a node that lacks the device says so, and creates no directory in its place."""
_DATABASE_NAME: Final = re.compile(
    r"postgres(ql)?|postgis|pgvector?|pgautoupgrade|timescaledb|mysql|mariadb|percona|mssql"
    r"|mongo(db)?|redis|valkey|keydb|dragonfly|rabbitmq|nats|kafka|redpanda|zookeeper|etcd"
    r"|elasticsearch|opensearch|solr|meilisearch|typesense|qdrant|influxdb|prometheus|clickhouse"
    r"|cockroach|couchdb|cassandra|scylla|neo4j|surrealdb|minio"
)
_DATABASE_DIRECTORIES: Final = (
    *("/var/lib/postgresql", "/var/lib/mysql", "/var/lib/clickhouse", "/var/lib/rabbitmq"),
    *("/data/db", "/var/opt/mssql", "/usr/share/elasticsearch/data", "/usr/share/opensearch/data"),
)


def mounts_of_service(project: Project, service: Service) -> list[Model]:
    """Return the entries of `volumes`. One that stands for a volume has its `driver_key`."""
    return [_resolved(project, mount) for mount in service.model.get("volumes") or ()]


def device_type(path: str) -> str | None:
    """Return the type of the `hostPath` for a device, or None if it has no path."""
    return next((kind for kind, pattern in _DEVICE_TYPES.items() if pattern.fullmatch(path)), None)


def is_database(image: str, mounts: Sequence[Model]) -> bool:
    """Return whether a second pod would damage a service's files, or wait for their lock.

    A whole file often shares `start-first`. Names such as `clickhouse-server` count by their words.
    """
    words = re.split("[-_]", image.partition("@")[0].rpartition("/")[2].partition(":")[0])
    targets = (PurePosixPath(mount["target"]) for mount in mounts)
    return any(map(_DATABASE_NAME.fullmatch, words)) or any(
        target.is_relative_to(path) for target in targets for path in _DATABASE_DIRECTORIES
    )


def has_subpath(mounts: list[Model], source: str) -> bool:
    """Return whether a mount has a part of a volume. A node creates that before it fills one."""
    of_source = (mount for mount in mounts if mount.get("source") == source)
    return any((mount.get("volume") or {}).get("subpath") for mount in of_source)


def parse_tmpfs_size(text: str) -> int | None:
    """Return the bytes of a size such as `64m`, or None for any other form."""
    if not (size := _SIZE.fullmatch(text)):
        return None
    return int(size[1]) << 10 * ("", "k", "m", "g").index(size[2].lower())


def _resolved(project: Project, mount: Model) -> Model:
    source = mount.get("source") if mount["type"] == "volume" else None
    definition = project.definition("volumes", source) if source else {}
    # A file can leave the choice to variables, whose default is empty.
    stated = {name: text for name, text in (definition.get("driver_opts") or {}).items() if text}
    if not stated or definition.get("external") or definition.get("driver", "local") != "local":
        return mount
    words = (word.strip().partition("=") for word in str(stated.get("o", "")).split(","))
    options = {name: value for name, _, value in words if name not in ("", "rw", "defaults")}
    is_read_only = options.pop("ro", None) is not None or bool(mount.get("read_only"))
    kind, device = str(stated.get("type", "")), str(stated.get("device", ""))
    if unknown := stated.keys() - {"type", "o", "device"}:
        fields = _error(f"{min(unknown)} is not supported: use type, o and device")
    elif (mount.get("volume") or {}).get("subpath"):
        fields = _error("such a volume cannot have a subpath: add that to its device")
    elif options.keys() & {"bind", "rbind"}:
        fields = _bind(project, device, options)
    elif kind == "tmpfs":
        fields = _tmpfs(project, str(source), options)
    elif kind in ("nfs", "nfs4"):
        fields = _nfs(device, options)
    else:
        fields = _error(f"the type {kind or 'of a device'} needs a storage class in `x-decube`")
    key = f"volumes.{source}.driver_opts"
    return mount | fields | {"read_only": is_read_only, "driver_key": key}


def _bind(project: Project, device: str, options: dict[str, str]) -> Model:
    if unknown := options.keys() - {"bind", "rbind"}:
        return _error(f"the option {min(unknown)} is not supported for a bind mount")
    if not device:
        return _error("a bind mount needs a device")
    source = os.path.normpath(project.directory / device)
    # Docker does not create it. In the project, it is a directory that Git does not keep.
    may_create = source.startswith(f"{project.directory}{os.sep}")
    return {"type": "bind", "source": source, "bind": {"create_host_path": may_create}}


def _tmpfs(project: Project, source: str, options: dict[str, str]) -> Model:
    users = [
        service
        for service in project.services
        for mount in service.model.get("volumes") or ()
        if mount.get("source") == source
    ]
    if len(users) > 1 or users[0].replicas > 1:
        return _error("several mounts cannot share a tmpfs: remove driver_opts")
    if unknown := options.keys() - _TMPFS_OPTIONS:
        return _error(f"the option {min(unknown)} is not supported for a tmpfs")
    if (size_bytes := parse_tmpfs_size(options.get("size", "0"))) is None:
        return _error("write the size as a number with k, m or g")
    return {"type": "tmpfs", "tmpfs": {"size": size_bytes}}


def _nfs(device: str, options: dict[str, str]) -> Model:
    if options.get("proto") == "tcp":
        del options["proto"]
    if unknown := options.keys() - _NFS_OPTIONS:
        return _error(f"the option {min(unknown)} needs a PersistentVolume, and `external`")
    host, _, path = device.rpartition(":/")
    if not (server := options.get("addr") or host) or ":/" not in device:
        return _error("NFS needs `o: addr=SERVER` and `device: :/PATH`")
    return {"type": "nfs", "nfs": {"server": server.strip("[]"), "path": f"/{path}"}}


def _error(reason: str) -> Model:
    return {"type": "error", "reason": reason}
