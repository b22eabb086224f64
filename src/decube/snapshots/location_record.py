"""The location that `decube backups location set` has chosen, as servers store it.

The store has the record in one row, encrypted by the keyring. Each server also keeps a copy in its
data directory, encrypted by the cluster secret: a lost etcd is restored from the location before
there is a store, and a restore of an older snapshot must not bring back an earlier location.
"""

from __future__ import annotations

import os
import re
from datetime import datetime
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from decube.archives.location import factory
from decube.archives.location.credentials import endpoint_of
from decube.archives.location.variables import has_credentials, select_variables
from decube.keyring.row import encryption_from_secret
from decube.kit.crypto.encryption import UnknownSecret, secret_id
from decube.kit.errors import Conflict, DecubeError, Invalid
from decube.kit.files import replace_file_durably
from decube.model.locations import CredentialSource
from decube.model.names import quoted
from decube.snapshots.locations import parse_snapshot_url

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.archives.location.protocol import Location
    from decube.keyring.sources import SecretSources

RECORD_FILE: Final = "backup-location"
_EARLIER_MAX: Final = 15
_FIELD: Final = "location"
_OWNER: Final = RECORD_FILE.encode()
_log = structlog.get_logger("decube.snapshots")


class LocationSpec(msgspec.Struct, frozen=True, kw_only=True):
    """A bucket or directory, and how servers get access to it.

    `name` is the URL, followed by the `endpoint` if another provider had a bucket of that name.
    """

    url: str
    name: str
    endpoint: str = ""
    credentials: CredentialSource = "stored"
    variables: dict[str, str] = {}
    left_at: datetime | None = None

    def __repr__(self) -> str:
        return f"LocationSpec({self.name})"

    def is_same_as(self, other: LocationSpec) -> bool:
        """Return whether both name the same objects, whatever their credentials are."""
        return (self.url, self.endpoint) == (other.url, other.endpoint)

    def environment(self) -> dict[str, str]:
        """Return the variables that open it. Of the server's own, only those of proxies count."""
        inherited = {
            name: value
            for name, value in os.environ.items()
            if self.credentials == "server" or name.lower().endswith("_proxy")
        }
        return inherited | self.variables

    def allows_metadata(self, *, setting: bool) -> bool:
        """Return whether it may use the machine's role, given `snapshot.metadata_credentials`."""
        return self.credentials == "machine-role" or (self.credentials == "server" and setting)

    def open(self, *, metadata_setting: bool) -> Location:
        """Open it without any request. Raises `Invalid`."""
        allowed = self.allows_metadata(setting=metadata_setting)
        return factory.open_location(
            self.url, self.environment(), metadata_allowed=allowed, must_exist=True
        )


class LocationRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The current location, None after its removal, and the earlier ones, newest first.

    `cluster` is the id of the cluster's identity secret, or "" until a restored server has
    stored the record. `set_at` grows with each change.
    """

    cluster: str
    set_at: datetime
    set_by: str
    current: LocationSpec | None
    earlier: tuple[LocationSpec, ...] = ()


def new_spec(url: str, variables: Mapping[str, str], credentials: CredentialSource) -> LocationSpec:
    """Return a location in its usual spelling. Raises `Invalid`, also for a relative path."""
    location, snapshot_id = parse_snapshot_url(url.strip())
    if "://" in location and re.search("[@?#]", location):
        raise Invalid(
            "a location has no user, password or query: write s3://bucket/prefix", field="url"
        )
    if snapshot_id or not location.isprintable():
        raise Invalid(f"{quoted(url)} is not the name of a bucket or directory", field="url")
    if "://" not in location:
        if not location.startswith("/"):
            raise Invalid(
                f"{quoted(url)} is neither a bucket nor an absolute path",
                field="url",
                hint="write s3://bucket/prefix, or the path that the directory has on the servers",
            )
        location = os.path.normpath(location)
    inherited = os.environ if credentials == "server" else {}
    return LocationSpec(
        url=location,
        name=location,
        endpoint=endpoint_of(location, {**inherited, **variables}),
        credentials=credentials,
        variables=dict(variables),
    )


def with_current(
    record: LocationRecord, spec: LocationSpec | None, configured: LocationSpec | None
) -> LocationRecord:
    """Return a record that has left its location, or else that of the setting, for another one."""
    previous = record.current or configured
    known = [replace(previous, left_at=record.set_at)] if previous else []
    known += [other for other in record.earlier if not (previous and other.is_same_as(previous))]
    if spec is not None:
        # Backups refer to their location by its name.
        names = [other.name for other in known if other.is_same_as(spec)]
        known = [other for other in known if not other.is_same_as(spec)]
        if any(other.name == spec.name for other in known):
            names.append(f"{spec.url} at {spec.endpoint or 'its usual address'}")
        spec = replace(spec, name=next(iter(names), spec.name))
    if len(known) > _EARLIER_MAX:
        raise Conflict(
            f"the cluster already reads {_EARLIER_MAX} earlier locations",
            hint="give one up with `decube backups location remove NAME`",
        )
    return replace(record, current=spec, earlier=tuple(known))


def continue_in_location(
    sources: SecretSources,
    url: str,
    environment: Mapping[str, str],
    now: datetime,
    earlier: str = "",
) -> bool:
    """Let the first server of a restored data directory write to the location that it came from.

    Returns False for a bucket whose credentials are not values in `environment`, such as those of
    a role. `earlier` is the location of its backups, if that is another one. Raises `Invalid` and
    `OSError`.
    """
    variables = select_variables(url, environment)
    if "://" in url and not has_credentials(url, variables):
        return False
    spec = new_spec(url, variables, "stored")
    record = LocationRecord(cluster="", set_at=now, set_by="a restore", current=spec)
    if earlier:
        source = new_spec(earlier, select_variables(earlier, environment), "stored")
        record = replace(record, earlier=(source,))
    write_record_file(sources, record, sources.read().secrets[0])
    return True


def read_record_file(sources: SecretSources) -> LocationRecord | None:
    """Return a server's copy; None if it has none that it can read, until the store replaces it."""
    file = sources.data_directory / RECORD_FILE
    try:
        encrypted = file.read_text().strip()
        for secret in sources.read().candidates:
            encryption = encryption_from_secret(secret)
            if secret_id(encrypted) in encryption.ids:
                content = encryption.decrypt(encrypted, _FIELD, _OWNER)
                return msgspec.json.decode(content, type=LocationRecord)
        raise UnknownSecret("it is encrypted with another cluster secret")
    except FileNotFoundError:
        return None
    except (OSError, ValueError, DecubeError) as error:
        _log.warning("cannot read the location of backups", file=str(file), error=str(error))
        return None


def write_record_file(sources: SecretSources, record: LocationRecord, secret: str) -> None:
    """Replace a server's copy. Raises `OSError`."""
    encrypted = encryption_from_secret(secret).encrypt(msgspec.json.encode(record), _FIELD, _OWNER)
    replace_file_durably(sources.data_directory / RECORD_FILE, f"{encrypted}\n".encode())
