"""Gets a plan: from a DeCube server, or for another cluster from a sandbox on this machine."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.cli.client_package import is_client_package
from decube.kit.errors import Invalid, NotFound, Unimplemented
from decube.kit.text import join_abbreviated
from decube.object_transfer.snapshot import read_snapshot
from decube.plans.api import CHANGES_MAX, PLANS_URL, unknown
from decube.plans.process import run_sandbox
from decube.plans.secret_masks import SecretMask
from decube.plans.types import (
    Apply,
    ClusterSettings,
    Delete,
    PlanRequest,
    Report,
    SandboxLimits,
    Scale,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.cli.kubernetes.options import Session
    from decube.client.kubernetes.resource import Object
    from decube.object_transfer.snapshot import Snapshot
    from decube.plans.api import PlanBody
    from decube.plans.types import Entry

_RESPONSE_S_MAX: Final = 200
"""A server lets a plan wait for 60 s, and run for 120 s."""
_LOCAL_LIMITS: Final = SandboxLimits(time_s=600, memory_bytes=8 * 1024**3)
_NAMES_MAX: Final = 6


async def make_plan(session: Session, body: PlanBody) -> Report:
    """Return the report of a plan. Raises `DecubeError`, such as `NotFound` for a wrong name."""
    report = await _request_plan(session, body)
    _raise_if_name_is_wrong(body, report)
    return report


def _raise_if_name_is_wrong(body: PlanBody, report: Report) -> None:
    """Raise `NotFound` if a change names a missing object: that is a typo, and no harm.

    Only the sandbox can tell, since an earlier change may create the object. If another change is
    rejected, that may be the cause, and the report shows both.
    """
    rejected = [entry for entry in report.entries if entry.category == "rejected"]
    if rejected and all(
        entry.reason == "NotFound"
        and entry.change is not None
        and not isinstance(body.changes[entry.change], Apply)
        for entry in rejected
    ):
        subject = rejected[0].subject
        scope = f" -n {subject.namespace}" if subject.namespace else ""
        hint = f"`decube get {subject.resource}{scope}` lists the names"
        raise NotFound(rejected[0].message.removeprefix("is rejected: "), hint=hint)


async def _request_plan(session: Session, body: PlanBody) -> Report:
    if not body.changes and not body.survive:
        return Report(verdict="no-change")
    if len(body.changes) > CHANGES_MAX:
        raise Invalid(f"a plan can have {CHANGES_MAX} changes, but this has {len(body.changes)}")
    version = await session.api.call("GET", "/version")
    if "decubeVersion" not in version and "decube" not in version.get("gitVersion", ""):
        return await _plan_locally(session, body, version.get("gitVersion", ""))
    response = await session.api.with_timeout(_RESPONSE_S_MAX).call("POST", PLANS_URL, body)
    return msgspec.convert(response, Report)


async def _plan_locally(session: Session, body: PlanBody, version: str) -> Report:
    if is_client_package():
        raise Unimplemented(
            "a plan for another Kubernetes runs on this machine, which has only decube-client",
            hint="install the full DeCube for Linux; see `decube manual client#server-commands`",
        )
    namespaces = {session.namespace, *_namespaces_of(body)}
    snapshot = await read_snapshot(session.api, await session.kinds(), namespaces)
    _assume_types_of_secrets(snapshot.objects, body)
    mask = SecretMask()
    request = PlanRequest(
        changes=mask.apply_to_changes(body.changes),
        survive=body.survive,
        calls_webhooks=body.calls_webhooks,
        settings=ClusterSettings(
            is_foreign=True,
            service_network=_service_network(snapshot),
            unread=tuple(snapshot.unread),
        ),
        revision=snapshot.resource_version,
    )
    objects = (msgspec.json.encode(mask.apply(obj)) for obj in snapshot.objects)
    report = await run_sandbox(request, objects, _LOCAL_LIMITS)
    return replace(report, unknowns=[*report.unknowns, *_limits_of(snapshot, body, version)])


def _namespaces_of(body: PlanBody) -> Iterator[str]:
    for change in body.changes:
        if isinstance(change, Apply):
            yield from filter(None, [change.manifest["metadata"].get("namespace")])
        elif isinstance(change, Delete | Scale) and change.namespace:
            yield change.namespace


def _applied_secrets(body: PlanBody) -> list[Object]:
    manifests = (change.manifest for change in body.changes if isinstance(change, Apply))
    return [obj for obj in manifests if (obj["apiVersion"], obj["kind"]) == ("v1", "Secret")]


def _assume_types_of_secrets(objects: list[Object], body: PlanBody) -> None:
    """Give Secrets the types of their manifests: metadata has none, and a type cannot change."""

    def key_of(obj: Object) -> tuple[str, str, str]:
        return obj["kind"], obj["metadata"].get("namespace"), obj["metadata"]["name"]

    types = {key_of(obj): obj.get("type") for obj in _applied_secrets(body)}
    for obj in objects if types else ():
        if assumed := types.get(key_of(obj)):
            obj["type"] = assumed


def _service_network(snapshot: Snapshot) -> str:
    for obj in snapshot.objects:
        if (obj["kind"], obj["metadata"]["name"]) == ("ServiceCIDR", "kubernetes"):
            return str(obj["spec"]["cidrs"][0])
    return ""


def _limits_of(snapshot: Snapshot, body: PlanBody, version: str) -> Iterator[Entry]:
    yield unknown(
        "OtherScheduler",
        f"the scheduler of Kubernetes {version} may choose other nodes and other pods to preempt; "
        "its profiles, extenders and devices, and autoscalers of nodes, are not simulated",
    )
    yield unknown("OtherPermissions", "your permissions for the changes were not checked")
    if _applied_secrets(body):
        yield unknown("SecretValues", "values of Secrets were not read, so they count as changed")
    by_reason: dict[str, list[str]] = {}
    for resource, reason in sorted(snapshot.unread.items()):
        by_reason.setdefault(reason, []).append(resource)
    for reason, resources in by_reason.items():
        yield unknown("NotListed", f"the plan lacks {', '.join(resources)}: {reason}")
    if snapshot.read_later:
        later = join_abbreviated(sorted(set(snapshot.read_later)), _NAMES_MAX)
        yield unknown("OtherRevision", f"the server listed {later} at a later revision")
