"""Sources as stored at `/decube/job-sources/NAME`, and their validation."""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec

from decube.access.users import Method, User
from decube.jobs.namespaces import namespace_of_object, validate_qualified
from decube.jobs.sources.urls import parse_git_url, validate_path, validate_ref
from decube.kit.errors import Invalid
from decube.model.metadata import Resource
from decube.model.names import validate_name
from decube.objects.kind import Kind

RESOURCE: Final = "jobsources"
"""The resource in roles."""
DEFINITIONS_DEFAULT: Final = ("*.yaml", "*.yml", "*.json")
INTERVAL_S_MIN: Final = 10
INTERVAL_S_MAX: Final = 7 * 24 * 3600
_PATTERNS_MAX: Final = 100
_TEXT_LENGTH_MAX: Final = 64 << 10


class SourceSettings(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What users choose about a source.

    `ref` is a branch, a tag or a commit; "" is the default branch. The files below the directory
    `path` that match a pattern of `definitions` have jobs and schedules; all others are scripts.
    With `prune`, a job or schedule that has left the repository is deleted. `adopt` has patterns of
    the names that the source may take over from users. `ca` replaces the system's CAs.
    """

    url: str = ""
    ref: str = ""
    path: str = ""
    definitions: tuple[str, ...] = DEFINITIONS_DEFAULT
    interval_seconds: int = 60
    prune: bool = False
    adopt: tuple[str, ...] = ()
    username: str = ""
    known_hosts: str = ""
    ca: str = ""


class SourceSpec(SourceSettings, frozen=True, kw_only=True, omit_defaults=True):
    """A source publishes as `user`, who last changed it, with the `groups` of that time.

    `credential` is the ciphertext of its token or SSH key.
    """

    credential: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    method: Method = "token"

    @property
    def owner(self) -> User:
        """The user with whose rights the source publishes."""
        return User(name=self.user, groups=self.groups, method=self.method)


class SyncFailure(msgspec.Struct, frozen=True):
    """Why the latest sync has changed nothing. `commit` is known if it could be fetched."""

    reason: str
    message: str
    since: str
    commit: str = ""


class SourceStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The `commit` that is published since `synced_at`, and the result of the latest sync.

    That ended at `checked_at`, for the spec's `generation`. `requests` counts how often users have
    asked for a sync, and `requests_served` is its value when the latest one began. `left` names
    what the repository no longer has, like `job/NAME`.
    """

    commit: str = ""
    synced_at: str = ""
    checked_at: str = ""
    generation: int = 0
    requests: int = 0
    requests_served: int = 0
    failure: SyncFailure | None = None
    jobs: tuple[str, ...] = ()
    schedules: tuple[str, ...] = ()
    left: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class Source(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A directory of a Git repository, whose definitions the leader publishes."""

    spec: SourceSpec = SourceSpec()
    status: SourceStatus = SourceStatus()

    @property
    def is_pending(self) -> bool:
        """Whether a change or a request waits for its sync."""
        status = self.status
        is_changed = status.generation != self.metadata.generation
        return is_changed or status.requests != status.requests_served


def validate_source(source: Source) -> None:
    """Validate a source, except its credential. Raises `Invalid`."""
    validate_qualified(validate_name, source.metadata.name)
    spec = source.spec
    parse_git_url(spec.url)
    validate_ref(spec.ref)
    if spec.path:
        validate_path(spec.path, "path")
    if not spec.definitions:
        raise Invalid("definitions needs a pattern, like *.yaml", field="definitions")
    for field, patterns in (("definitions", spec.definitions), ("adopt", spec.adopt)):
        if len(patterns) > _PATTERNS_MAX:
            raise Invalid(f"{field} has more than {_PATTERNS_MAX} patterns", field=field)
        for pattern in patterns:
            validate_path(pattern, field)
    if not INTERVAL_S_MIN <= spec.interval_seconds <= INTERVAL_S_MAX:
        raise Invalid(
            f"interval_seconds is not between {INTERVAL_S_MIN} and {INTERVAL_S_MAX}",
            field="interval_seconds",
        )
    for field in ("username", "known_hosts", "ca"):
        if len(getattr(spec, field)) > _TEXT_LENGTH_MAX:
            raise Invalid(f"{field} has more than {_TEXT_LENGTH_MAX} characters", field=field)
    if ":" in spec.username or not spec.username.isprintable():
        raise Invalid("username has a colon or a control character", field="username")


SOURCES: Final = Kind(
    "job-sources",
    "source",
    Source,
    validate_source,
    is_namespaced=False,
    check_name=partial(validate_qualified, validate_name),
    fields={"namespace": namespace_of_object},
    namespace_of=namespace_of_object,
)
