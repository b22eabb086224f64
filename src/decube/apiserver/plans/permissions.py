"""Applies a user's permissions to the changes of a plan, and to its report.

The sandbox authorizes each write again, by the roles of its copy. The checks here keep users
without permissions from starting one.

A filtered report does not depend on what was left out: not even its verdict tells that another
team's pods would be preempted.
"""

from __future__ import annotations

from functools import cache
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.access.permissions import GROUP
from decube.apiserver.http.request_info import ResourceRequest
from decube.kube import kinds
from decube.kube.docker.deployed_objects import DEPLOY_MANAGER, is_secret_of_revision
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import ResourceKind
from decube.plans.api import unknown
from decube.plans.types import Apply, Delete, Drain, Report, Scale, Update, verdict_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.plans.api import PlanBody
    from decube.plans.types import Change, Entry, Subject
    from decube.registry.cache.catalogue import KindCatalogue

_LIST_NODES: Final = ResourceRequest(kinds.NODES, "list")
_PARTIAL_VIEW: Final = unknown(
    "PartialView", "effects on objects that you may not read are left out, also from the verdict"
)
_WEBHOOKS_NOT_CALLED: Final = unknown(
    "WebhooksNotCalled", "admission webhooks, if the cluster has any, were not called"
)
"""For users who may not list webhooks, and so do not get the entries that name them."""
_WEBHOOK_KINDS: Final = (
    kinds.MUTATING_WEBHOOK_CONFIGURATIONS,
    kinds.VALIDATING_WEBHOOK_CONFIGURATIONS,
)


def required_permissions(
    catalogue: KindCatalogue, body: PlanBody, access: ApiServerAccessControl, user: User
) -> Iterator[ResourceRequest]:
    """Yield the requests that the user must be allowed to make. Raises `StatusError`."""
    if body.survive:
        yield _LIST_NODES
    defines_kinds = False
    for change in body.changes:
        if not isinstance(change, Apply):
            yield from _permissions_of(change)
            continue
        api_version, kind_name, namespace, name = _identify(change)
        if kind := catalogue.resolve_group_kind(api_version.rpartition("/")[0], kind_name):
            scope = (namespace or "default") if kind.is_namespaced else ""
            verb = "update" if isinstance(change, Update) else "patch"
            target = ResourceRequest(kind, verb, scope, name)
            yield delegated_permission(change, target, access, user) or target
            defines_kinds |= kind.kind == "CustomResourceDefinition"
        elif not defines_kinds:
            raise bad_request(f"the server has no {kind_name} in {api_version}")


def delegated_permission(
    change: Apply, target: ResourceRequest, access: ApiServerAccessControl, user: User
) -> ResourceRequest | None:
    """Return the right by which the server writes a deployment's Secret for a user, if it does."""
    is_deployed = target.kind is kinds.SECRETS and change.field_manager == DEPLOY_MANAGER
    if not (is_deployed and is_secret_of_revision(change.manifest)):
        return None
    variables = ResourceRequest(_kind_named(GROUP, "variables"), "update", target.namespace)
    is_delegated = _is_allowed(access, user, variables) and not _is_allowed(access, user, target)
    return variables if is_delegated else None


def _is_allowed(access: ApiServerAccessControl, user: User, target: ResourceRequest) -> bool:
    try:
        access.authorize(user, target)
    except StatusError:
        return False
    return True


def _permissions_of(change: Change) -> Iterator[ResourceRequest]:
    if isinstance(change, Delete):
        kind = _kind_named(change.group, change.resource)
        yield ResourceRequest(kind, "delete", change.namespace, change.name)
    elif isinstance(change, Scale):
        kind = _kind_named(change.group, change.resource)
        yield ResourceRequest(kind, "patch", change.namespace, change.name, "scale")
    elif isinstance(change, Drain):
        yield ResourceRequest(kinds.NODES, "patch", name=change.node)
        yield ResourceRequest(kinds.PODS, "list")
        if change.moves:
            yield _LIST_NODES
    else:
        yield _LIST_NODES  # No request loses or adds a machine: these are questions about nodes.


def _identify(change: Apply) -> tuple[str, str, str, str]:
    manifest = change.manifest
    if isinstance(metadata := manifest.get("metadata"), dict):
        api_version, kind = manifest.get("apiVersion"), manifest.get("kind")
        found = (api_version, kind, metadata.get("namespace") or "", metadata.get("name"))
        match found:
            case (str(version), str(kind), str(namespace), str(name)) if name:
                return version, kind, namespace, name
    raise bad_request("a manifest needs the strings apiVersion, kind and metadata.name")


def _kind_named(group: str, resource: str) -> ResourceKind:
    """Return as much of a kind as authorization needs. It may exist only in the sandbox."""
    return ResourceKind(
        group=group, version="", resource=resource, kind="", is_namespaced=True, verbs=()
    )


class ReportFilter:
    """Removes from a report what one user may not read."""

    def __init__(self, access: ApiServerAccessControl, user: User) -> None:
        self._access = access
        self._user = user
        self._may_read = cache(self._is_authorized)

    def apply(self, report: Report, *, calls_webhooks: bool) -> Report:
        """Return the report for the user."""
        try:
            self._access.require_cluster_admin(self._user, "read whole plans")
        except StatusError:
            return self._filter_report(report, calls_webhooks=calls_webhooks)
        return report

    def _filter_report(self, report: Report, *, calls_webhooks: bool) -> Report:
        entries = self._filter(report.entries)
        losses = [
            replace(loss, entries=self._filter(loss.entries))
            for loss in report.losses
            if self._may_list("nodes")
        ]
        knows_load = self._may_list("nodes") and self._may_list("pods")
        knows_webhooks = all(self._may_read(k.group, k.resource, "", "") for k in _WEBHOOK_KINDS)
        notes = [] if calls_webhooks or knows_webhooks else [_WEBHOOKS_NOT_CALLED]
        # A new report, so that a field is hidden until somebody has decided who may see it.
        return Report(
            verdict=verdict_of(entries, losses),
            revision=report.revision,
            entries=entries,
            existing=self._filter(report.existing),
            unknowns=[*self._filter(report.unknowns), *notes, _PARTIAL_VIEW],
            capacity=report.capacity if knows_load else [],
            losses=losses,
            is_settled=report.is_settled,
        )

    def _filter(self, entries: list[Entry]) -> list[Entry]:
        return [
            self._filter_details(entry)
            for entry in entries
            if entry.change is not None or self._may_see(entry.subject)
        ]

    def _filter_details(self, entry: Entry) -> Entry:
        causes = list(takewhile(lambda cause: self._may_see(cause.subject), entry.causes))
        pods = entry.pods if self._may_list("pods", entry.subject.namespace) else []
        if not self._may_list("nodes"):
            pods = [replace(pod, from_node="", to_node="") for pod in pods]
        affected = list(filter(self._may_see, entry.affected))
        return replace(entry, causes=causes, pods=pods, affected=affected)

    def _may_see(self, subject: Subject) -> bool:
        if not subject.resource:
            return True  # It is about the plan itself.
        scope = subject.group, subject.resource, subject.namespace
        return self._may_read(*scope, "") or self._may_read(*scope, subject.name)

    def _may_list(self, resource: str, namespace: str = "") -> bool:
        return self._may_read("", resource, namespace, "")

    def _is_authorized(self, group: str, resource: str, namespace: str, name: str) -> bool:
        verb = "get" if name else "list"
        target = ResourceRequest(_kind_named(group, resource), verb, namespace, name)
        return _is_allowed(self._access, self._user, target)
