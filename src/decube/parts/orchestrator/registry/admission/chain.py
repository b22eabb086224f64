"""Admission: all that completes, changes and checks a request before it is stored.

The built-in plugins complete new objects. Then come the webhooks and policies of users, which can
change the object, and at last those that check it. Without any of them a request costs nothing.

What this server writes by itself is reviewed like that of Kubernetes' controllers. It is not for
the kinds without which the cluster does not work: a webhook that is down could not come back. The
configurations of webhooks and policies are never reviewed, so that they can always be deleted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.model.schema.decoder import UnknownFields, normalize
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.model.schema.values import WrongType
from decube.parts.orchestrator.registry.admission.plugins.default_classes import (
    choose_ingress_class,
    choose_storage_class,
)
from decube.parts.orchestrator.registry.admission.plugins.limit_ranger import (
    check_claim_limits,
    check_limits,
    set_usual_resources,
)
from decube.parts.orchestrator.registry.admission.plugins.node_restriction import check_node
from decube.parts.orchestrator.registry.admission.plugins.pod_security import (
    SECURED,
    check_pod_security,
)
from decube.parts.orchestrator.registry.admission.plugins.priority import (
    check_priority_class,
    set_priority,
)
from decube.parts.orchestrator.registry.admission.plugins.runtime_class import use_runtime
from decube.parts.orchestrator.registry.admission.plugins.service_account import use_account
from decube.parts.orchestrator.registry.admission.plugins.storage import (
    check_growth,
    protect_claim,
    protect_volume,
)
from decube.parts.orchestrator.registry.admission.policies.mutating import MutatingPolicies
from decube.parts.orchestrator.registry.admission.policies.validating import ValidatingPolicies
from decube.parts.orchestrator.registry.admission.reinvocation import Again
from decube.parts.orchestrator.registry.admission.webhooks.dispatcher import Webhooks
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.scale import scale_of, with_replicas
from decube.parts.orchestrator.registry.strategies.lookup import strategy_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator

_CONFIGURATIONS: Final = "admissionregistration.k8s.io"
_CONFIGURING: Final = tuple(
    kind_of(f"{_CONFIGURATIONS}/v1", name)
    for name in (
        "MutatingWebhookConfiguration",
        "MutatingAdmissionPolicyBinding",
        "ValidatingWebhookConfiguration",
        "ValidatingAdmissionPolicyBinding",
    )
)
_ESSENTIAL: Final = frozenset(
    {
        "apiservices.apiregistration.k8s.io",
        "endpoints",
        "endpointslices.discovery.k8s.io",
        "events",
        "leases.coordination.k8s.io",
        "namespaces",
        "nodes",
        "priorityclasses.scheduling.k8s.io",
    }
)
_KEPT: Final = (
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
)
"""What nothing but this server decides."""


class Changes(Protocol):
    """What can change the object of a request, and want to see it again."""

    async def change(self, request: AdmissionAttributes, again: Again, *, is_first: bool) -> bool:
        """Change the object. Return whether that was necessary. Raises `Refused`."""
        ...


class Admission:
    """Reviews requests with what the caches of this server have."""

    def __init__(self, known: Listers | None, process: CelEvaluator) -> None:
        self._known = known
        self._webhooks = None if known is None else Webhooks(known, process, _completed)
        self._changes = None if known is None else MutatingPolicies(known, process, _completed)
        self._policies = None if known is None else ValidatingPolicies(known, process)

    async def change(self, request: AdmissionAttributes) -> Object:
        """Return the object as it is to be stored, before its checks. Raises `Refused`."""
        item = request.item or {}
        if request.operation == "CREATE":
            await admit(request.kind, item, self._known)
        if self._webhooks is None or self._changes is None or not await self._is_seen(request):
            return item
        part = request_about_part(request)
        plugins: list[tuple[Changes, Again]] = [
            (self._changes, Again()),
            (self._webhooks, Again()),
        ]
        if any([await one.change(part, again, is_first=True) for one, again in plugins]):
            if request.item and request.operation == "CREATE":
                await admit(request.kind, request.item, self._known)
            for one, again in plugins:
                await one.change(part, again, is_first=False)
            use_part(request, part)
        return request.item or {}

    async def are_wanted(self, kind: ResourceKind) -> bool:
        """Return whether a webhook or a policy may look at objects that this server writes."""
        if self._known is None or kind.group_resource in _ESSENTIAL:
            return False
        return await self._known.has_any(_CONFIGURING)

    async def check(self, request: AdmissionAttributes) -> None:
        """Check a request that is valid otherwise. Raises `Refused`."""
        check_node(request)
        if request.client.authorize_grant is not None and request.item is not None:
            await request.client.authorize_grant(request.item, request.old)
        await check_growth(request, self._known)
        if request.kind.group_resource in SECURED and self._known is not None:
            await check_pod_security(request, self._known)
        if self._webhooks is None or self._policies is None or not await self._is_seen(request):
            return
        part = request_about_part(request)
        await self._policies.check(part)
        await self._webhooks.check(part)

    async def _is_seen(self, request: AdmissionAttributes) -> bool:
        """Return whether a webhook or a policy may look at a request."""
        if self._known is None or request.kind.group == _CONFIGURATIONS:
            return False
        if request.client.user is None and request.kind.group_resource in _ESSENTIAL:
            return False
        return await self._known.has_any(_CONFIGURING)


def _completed(request: AdmissionAttributes, patched: Object) -> Object:
    """Return an object that a webhook changed, with its defaults. Raises `Refused`."""
    if patched.get("kind", request.kind.kind) != request.kind.kind:
        return complete_part(patched)
    item = decode_request_object(request.kind, patched, WriteOptions(validation="Ignore"))
    before, metadata = (request.item or item)["metadata"], item["metadata"]
    for name in (*_KEPT, *(("name",) if request.operation == "UPDATE" else ())):
        if name in before:
            metadata[name] = before[name]
        else:
            metadata.pop(name, None)
    strategy_of(request.kind).set_defaults(item)
    return item


# MERGED The built-in admission plugins for new objects, in the order in which they run.
# MERGED
# MERGED A plugin is a function that completes an object, or raises `Refused`. Those that only check come
# MERGED last. It gets the objects that the caches of this server have. Without them, an object is completed
# MERGED as if there were no others.

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

    Plugin = Callable[[Object, Listers | None], Awaitable[None]]

PLUGINS: Final[Mapping[str, tuple[Plugin, ...]]] = {
    "pods": (set_usual_resources, use_account, set_priority, use_runtime, check_limits),
    "persistentvolumeclaims": (check_claim_limits, choose_storage_class, protect_claim),
    "persistentvolumes": (protect_volume,),
    "ingresses.networking.k8s.io": (choose_ingress_class,),
    "priorityclasses.scheduling.k8s.io": (check_priority_class,),
}


async def admit(kind: ResourceKind, item: Object, known: Listers | None) -> None:
    """Complete a new object. Raises `Refused`."""
    for plugin in PLUGINS.get(kind.group_resource, ()):
        await plugin(item, known)


# MERGED Reviews of subresources whose body is another object than the whole: the scale.

_SCALE: Final = "scale"


def request_about_part(request: AdmissionAttributes) -> AdmissionAttributes:
    """Return a request with the objects that its URL has."""
    if request.client.subresource != _SCALE or request.item is None or request.old is None:
        return request
    custom = request.kind.custom
    item, old = scale_of(request.item, custom), scale_of(request.old, custom)
    return msgspec.structs.replace(request, item=item, old=old)


def use_part(request: AdmissionAttributes, part: AdmissionAttributes) -> None:
    """Change the object of a request as the review changed its part."""
    if part is request or request.item is None or part.item is None:
        return
    custom, number = request.kind.custom, part.item["spec"].get("replicas", 0)
    if number != scale_of(request.item, custom)["spec"]["replicas"]:
        request.item = with_replicas(request.item, number, custom)


def complete_part(patched: Object) -> Object:
    """Return a changed part in its canonical form. Raises `Refused`."""
    try:
        return normalize(patched, type_of(patched["apiVersion"], patched["kind"]), UnknownFields())
    except (WrongType, KeyError) as error:
        raise bad_request(f"the changed object cannot be read: {error}") from error
