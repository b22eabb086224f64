"""Upgrades the installed add-ons once for each version of DeCube, and never goes back.

It installs none. If a node cannot run a new image, as without internet access, the workload
returns to the previous one, and the diagnosis reports that it is outdated.
"""

from __future__ import annotations

import asyncio
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, override

from decube.controllers.runtime.controller import ObjectController
from decube.controllers.runtime.plan import (
    FIELD_MANAGER,
    EventToRecord,
    ReconcilePlan,
    attach_events_to_api_write,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import Watch
from decube.kit.version import product_version
from decube.kube.addons import upgrade
from decube.kube.addons.manifests import (
    WORKLOAD_KINDS,
    addon_of,
    image_of,
    is_older_version,
    read_addon,
)
from decube.kube.api import Namespace
from decube.kube.errors import StatusError, ignore_status
from decube.kube.kinds import (
    CLUSTER_ROLE_BINDINGS,
    CUSTOM_RESOURCE_DEFINITIONS,
    DAEMON_SETS,
    DEPLOYMENTS,
    NAMESPACES,
    PODS,
    built_in_kind,
)
from decube.kube.metadata import annotations_of, name_of, namespace_of
from decube.kube.pods import is_ready
from decube.model.addons.names import ADDON_LABEL, VERSION_ANNOTATION, AddonName
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.plan import Step
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.metadata import Object, ObjectKey
    from decube.registry.service import Registry

_KEY: Final = ("", "kube-system")
_ADDONS: Final[tuple[AddonName, ...]] = ("gateway", "ingress", "cert-manager", "charts", "postgres")
"""Traefik needs the CRDs of `gateway` before it starts."""
_CREATED_KINDS: Final = (upgrade.DEFINITION, *upgrade.ROLES)
"""Any other missing object may have been deleted on purpose."""
_FAILURES: Final = ("ImagePullBackOff", "ErrImagePull", "ErrImageNeverPull", "CrashLoopBackOff")
_PATIENCE_S: Final = 300
_POLL_S: Final = 30.0
_OPTIONS: Final = WriteOptions(manager=FIELD_MANAGER)


def _map_addon(changed: CachedObject, _: CacheSnapshot) -> Iterable[ObjectKey]:
    return [_KEY] if ADDON_LABEL in changed.labels else ()


class AddonUpgradeController(ObjectController[Namespace]):
    """Upgrades the add-ons that an earlier DeCube has installed."""

    name = "addon-upgrade-controller"
    kind = NAMESPACES
    watches = (
        Watch(NAMESPACES, lambda changed, _: [_KEY] if changed.key == _KEY else ()),
        Watch(CLUSTER_ROLE_BINDINGS, _map_addon),
    )
    reads = (DAEMON_SETS, DEPLOYMENTS, PODS)
    workers = 1

    @override
    async def reconcile(
        self, _: Namespace, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        plan, bindings = ReconcilePlan(), _list_of_addons(snapshot, CLUSTER_ROLE_BINDINGS)
        if not bindings:
            return plan
        failed: set[AddonName] = set()
        for name in _ADDONS:
            own = [binding for binding in bindings if addon_of(binding) == name]
            if not _is_outdated(own) or (name == "ingress" and "gateway" in failed):
                continue
            plan.requeue_after_s = _POLL_S
            try:
                if await _upgrade(name, context.registry):
                    plan.steps += [plan_update(binding, _with_version) for binding in own]
            except StatusError as error:
                failed.add(name)
                message = f"cannot upgrade the add-on {name}: {error}"
                plan.events.append(warning_event("AddonUpgradeFailed", message))
        for workload in _list_of_addons(snapshot, DAEMON_SETS, DEPLOYMENTS):
            if upgrade.PREVIOUS_IMAGE_ANNOTATION in annotations_of(workload):
                plan.requeue_after_s = _POLL_S
                plan.steps += plan_end_of_upgrade(workload, snapshot)
        return plan


def _list_of_addons(snapshot: CacheSnapshot, *kinds: Any) -> list[Object]:  # noqa: ANN401 - any kinds
    cached = (item for kind in kinds for item in snapshot.list_undecoded_objects(kind))
    return [item.decode() for item in cached if item.labels.get(ADDON_LABEL) in _ADDONS]


def _is_outdated(bindings: Iterable[Object]) -> bool:
    versions = [annotations_of(binding).get(VERSION_ANNOTATION, "") for binding in bindings]
    return bool(versions) and all(is_older_version(v, product_version()) for v in versions)


def _with_version(binding: Object) -> Object:
    annotations = {**annotations_of(binding), VERSION_ANNOTATION: product_version()}
    return {**binding, "metadata": {**binding["metadata"], "annotations": annotations}}


async def _upgrade(name: AddonName, registry: Registry) -> bool:
    """Upgrade the objects of an add-on. Return whether it is whole. Raises `StatusError`."""
    objects, is_whole = await asyncio.to_thread(read_addon, name), True
    if name == "ingress":
        await _require_gateway_api(objects, registry)
    for pinned in sorted(objects, key=lambda obj: obj["kind"] in WORKLOAD_KINDS):
        if pinned["kind"] not in (*_CREATED_KINDS, *WORKLOAD_KINDS):
            continue
        kind = built_in_kind(pinned["apiVersion"], pinned["kind"])
        key = pinned["metadata"].get("namespace", ""), name_of(pinned)
        with ignore_status("NotFound"):
            await registry.update(kind, key, partial(_upgrade_if_owned, pinned), _OPTIONS)
            continue
        if pinned["kind"] in WORKLOAD_KINDS:
            is_whole = False  # An earlier `decube addons enable` may be on its way to create it.
        elif await _is_enabled(name, objects, registry):
            await registry.create(kind, pinned, _OPTIONS)
    return is_whole


async def _require_gateway_api(ingress: Iterable[Object], registry: Registry) -> None:
    """Raise `StatusError` if the new Traefik would lack a kind of the Gateway API, or its role.

    It would wait for that forever, and be ready although it serves no HTTPRoute.
    """
    pinned, is_needed = next(obj for obj in ingress if obj["kind"] == DAEMON_SETS.kind), False
    with ignore_status("NotFound"):
        traefik = await registry.get(DAEMON_SETS, namespace_of(pinned), name_of(pinned))
        is_needed = upgrade.needs_pinned_gateway_api(pinned, dict(traefik))
    if not is_needed:
        return
    objects = await asyncio.to_thread(read_addon, "gateway")
    if not await _is_enabled("gateway", objects, registry):
        raise StatusError("Conflict", "its Traefik serves Gateways without the add-on gateway")
    for definition in (obj for obj in objects if obj["kind"] == upgrade.DEFINITION):
        name = name_of(definition)
        installed = await registry.get(CUSTOM_RESOURCE_DEFINITIONS, "", name)
        if upgrade.is_older_definition(dict(installed), definition):
            raise StatusError("Conflict", f"the new Traefik needs a newer version of {name}")


async def _is_enabled(name: AddonName, objects: Iterable[Object], registry: Registry) -> bool:
    """Ask the store, so that nothing is created for an add-on that is just being disabled."""
    binding = next(obj for obj in objects if obj["kind"] == CLUSTER_ROLE_BINDINGS.kind)
    with ignore_status("NotFound"):
        return (
            addon_of(dict(await registry.get(CLUSTER_ROLE_BINDINGS, "", name_of(binding)))) == name
        )
    return False


def _upgrade_if_owned(pinned: Object, installed: Object) -> Object:
    is_owned = addon_of(installed) == addon_of(pinned)
    return upgrade.upgrade_object(pinned, installed) if is_owned else installed


def plan_end_of_upgrade(workload: Object, snapshot: CacheSnapshot) -> Iterator[Step]:
    """Forget the previous image once only the new one serves, or return to it after a failure."""
    image = image_of(workload)
    selector = workload["spec"]["selector"].get("matchLabels", {}).items()
    cached = snapshot.list_undecoded_objects(PODS, namespace_of(workload))
    pods: list[Any] = [pod.decode() for pod in cached if selector <= pod.labels.items()]
    new = [pod for pod in pods if pod["spec"]["containers"][0]["image"] == image]

    def end(current: Object, *, is_undone: bool) -> Object:
        is_same = image_of(current) == image
        return upgrade.end_upgrade(current, is_undone=is_undone) if is_same else current

    if failure := next(filter(None, (_failure_of(pod, snapshot) for pod in new)), ""):
        message = f"returned to the previous image, because {image} fails {failure}"
        yield attach_events_to_api_write(
            plan_update(workload, partial(end, is_undone=True)),
            on_success=EventToRecord(upgrade.UNDONE, message, True, workload),  # noqa: FBT003
        )
    elif new and all(is_ready(pod) == (pod in new) for pod in pods):
        yield plan_update(workload, partial(end, is_undone=False))


def _failure_of(pod: Object, snapshot: CacheSnapshot) -> str:
    age = snapshot.now - datetime.fromisoformat(pod["metadata"]["creationTimestamp"])
    for container in pod.get("status", {}).get("containerStatuses") or ():
        reason = (container["state"].get("waiting") or {}).get("reason")
        if reason in _FAILURES and age.total_seconds() > _PATIENCE_S:
            return f"on {pod['spec'].get('nodeName')} with {reason}"
    return ""
