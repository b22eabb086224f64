"""The kinds of `jobs.decube.io`, and the permissions of the API of jobs that they need.

They are not in the catalogue of the registry, so no controller, quota or admission rule knows them.
Only discovery, OpenAPI and their handler do, as for an aggregated API.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple, override

import msgspec

from decube.access.permissions import Attributes, Permission
from decube.kube.custom_types import CustomResourceVersion
from decube.kube.kinds import ResourceKind
from decube.registry.cache.catalogue import ApiGroupKindIndex, KindCatalogue

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.model.job_resources import JobResource, JobResources

JOBS_GROUP: Final = "jobs.decube.io"
JOBS_PATH: Final = f"/apis/{JOBS_GROUP}/"
_RUN_FIELDS: Final = (
    "spec.job", "spec.parent", "spec.schedule", "spec.trigger", "spec.user", "status.state",
)  # fmt: skip


class JobKind(NamedTuple):
    """A kind of the group, and the resource of the API of jobs that it shows."""

    kind: str
    shows: JobResource
    is_namespaced: bool
    short_names: tuple[str, ...] = ()


JOB_KINDS: Final = {
    "jobdefinitions": JobKind("JobDefinition", "jobs", is_namespaced=True, short_names=("jobdef",)),
    "jobruns": JobKind("JobRun", "runs", is_namespaced=True),
    "globaljobdefinitions": JobKind("GlobalJobDefinition", "jobs", is_namespaced=False),
    "globaljobruns": JobKind("GlobalJobRun", "runs", is_namespaced=False),
}


def to_job_permission(action: Attributes, job: str = "") -> Attributes:
    """Return what RBAC checks for an action: in this group, that of the API of jobs.

    A request for only the runs of one `job` has its name, as there.
    """
    permission = action.permission
    kind = JOB_KINDS.get(permission.resource) if permission.group == JOBS_GROUP else None
    if kind is None:
        return action
    namespace = action.namespace if kind.is_namespaced else ""
    name = job if job and kind.shows == "runs" else action.name
    return Attributes(Permission(permission.verb, kind.shows), namespace, name)


class CatalogueWithJobs(KindCatalogue):
    """The kinds that clients see: those of the registry, and this group."""

    def __init__(self, stored: KindCatalogue, source: JobResources) -> None:
        super().__init__()
        self._stored = stored
        self._source = source

    @override
    def groups(self) -> Mapping[str, ApiGroupKindIndex]:
        return {**self._stored.groups(), JOBS_GROUP: self._group}

    @cached_property
    def _group(self) -> ApiGroupKindIndex:
        # As custom kinds, they get their OpenAPI documents from their schemas.
        return ApiGroupKindIndex((), [self._new_kind(*entry) for entry in JOB_KINDS.items()])

    def _new_kind(self, resource: str, kind: JobKind) -> ResourceKind:
        return ResourceKind(
            group=JOBS_GROUP,
            version="v1",
            resource=resource,
            kind=kind.kind,
            is_namespaced=kind.is_namespaced,
            verbs=("get", "list", "watch"),
            short_names=kind.short_names,
            custom=CustomResourceVersion(
                f"{resource}.{JOBS_GROUP}",
                msgspec.Raw(msgspec.json.encode(self._source.schema(kind.shows))),
                selectable_fields=_RUN_FIELDS if kind.shows == "runs" else (),
            ),
        )
