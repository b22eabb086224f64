"""The admission chain: mutates and validates a request before it is stored.

`mutate` runs the built-in plugins, then MutatingAdmissionPolicies and mutating webhooks. `validate`
runs the validating plugins, then ValidatingAdmissionPolicies and validating webhooks. Without
webhooks and policies, dynamic admission costs nothing.

Writes by built-in controllers go through admission too, but skip webhooks and policies for kinds
such as Leases and EndpointSlices, so that a webhook that is down cannot block its own recovery.
Webhook and policy configurations are never sent to dynamic admission, so they can always be
deleted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol, cast

import msgspec

from decube.kube.charts.specs import CHARTS_GROUP
from decube.kube.devices.claims import RESOURCE_GROUP
from decube.kube.kinds import (
    ADMISSION_GROUP,
    INGRESSES,
    MUTATING_ADMISSION_POLICY_BINDINGS,
    MUTATING_WEBHOOK_CONFIGURATIONS,
    PERSISTENT_VOLUME_CLAIMS,
    POD_CERTIFICATE_REQUESTS,
    PODS,
    PRIORITY_CLASSES,
    SERVICES,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
)
from decube.kube.resize import RESIZE_SUBRESOURCE
from decube.kube.schema.semantic import POD_SPEC, semantic_equal
from decube.kube.validation.pods import add_default_tolerations
from decube.registry.admission.plugins.charts import validate_chart_writer
from decube.registry.admission.plugins.default_classes import (
    set_default_ingress_class,
    set_default_storage_class,
)
from decube.registry.admission.plugins.limit_ranger import (
    enforce_limit_ranges,
    enforce_limit_ranges_on_pod,
    set_default_container_resources,
)
from decube.registry.admission.plugins.node_restriction import (
    admit_node_restriction,
    validate_pod_certificate_request,
)
from decube.registry.admission.plugins.pod_resize import validate_resize_fits_node
from decube.registry.admission.plugins.pod_security import (
    POD_SECURITY_KINDS,
    POD_SECURITY_SUBRESOURCES,
    validate_pod_security,
)
from decube.registry.admission.plugins.pod_topology_labels import (
    add_topology_labels_to_binding,
    add_topology_labels_to_pod,
    node_topology_labels,
)
from decube.registry.admission.plugins.priority import (
    admit_priority,
    validate_single_global_default,
)
from decube.registry.admission.plugins.resource_claims import validate_resource_claim_writer
from decube.registry.admission.plugins.runtime_class import admit_runtime_class
from decube.registry.admission.plugins.service_account import (
    admit_service_account,
    validate_ephemeral_container_secrets,
)
from decube.registry.admission.plugins.service_addresses import validate_service_addresses
from decube.registry.admission.plugins.sites import admit_site
from decube.registry.admission.plugins.storage import (
    add_pv_protection_finalizer,
    add_pvc_protection_finalizer,
    validate_claim_resize,
)
from decube.registry.admission.plugins.teams import (
    TEAM_KINDS,
    drop_shared_names_of_team,
    set_team_pod_defaults,
    validate_team_rules,
)
from decube.registry.admission.policies.mutating import MutatingPolicyDispatcher
from decube.registry.admission.policies.validating import ValidatingPolicyDispatcher
from decube.registry.admission.reinvocation import ReinvocationContext
from decube.registry.admission.webhooks.dispatcher import WebhookDispatcher
from decube.registry.decoding import decode_request_object, decode_subresource_body
from decube.registry.options import WriteOptions
from decube.registry.scale import to_scale_subresource, with_replicas
from decube.registry.strategies.lookup import strategy_for_kind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.kube.api import Binding, Pod
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.admission.plugin_names import AdmissionPluginName, DisabledPlugins
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.reserved_addresses import ReservedAddressLister

    Plugin = Callable[[Any, ObjectLister | None], Awaitable[None]]

_DYNAMIC_ADMISSION_KINDS: Final = (
    MUTATING_WEBHOOK_CONFIGURATIONS,
    MUTATING_ADMISSION_POLICY_BINDINGS,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
)
_ESSENTIAL_KINDS: Final = frozenset(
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
_SYSTEM_METADATA: Final = (
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
)
"""The metadata fields that mutating webhooks and policies cannot change."""
_CREATE_PLUGINS: Final[Mapping[str, tuple[tuple[AdmissionPluginName, Plugin], ...]]] = {
    "pods": (
        ("LimitRanger", set_default_container_resources),
        ("ServiceAccount", admit_service_account),
        ("Priority", admit_priority),
        ("RuntimeClass", admit_runtime_class),
        ("PodTopologyLabels", add_topology_labels_to_pod),
    ),
    "persistentvolumeclaims": (
        ("DefaultStorageClass", set_default_storage_class),
        ("StorageObjectInUseProtection", add_pvc_protection_finalizer),
    ),
    "persistentvolumes": (("StorageObjectInUseProtection", add_pv_protection_finalizer),),
    "ingresses.networking.k8s.io": (("DefaultIngressClass", set_default_ingress_class),),
}
"""The built-in plugins for new objects, in order. Without listers they see no other objects."""
_POD_SPEC_SUBRESOURCES: Final = (RESIZE_SUBRESOURCE, "ephemeralcontainers")
_SCALE: Final = "scale"


class MutatingAdmissionPlugin(Protocol):
    """A dynamic admission plugin that mutates objects, like `admission.MutationInterface`."""

    async def mutate(
        self,
        attributes: AdmissionAttributes,
        reinvocation: ReinvocationContext,
        *,
        is_first_pass: bool,
    ) -> bool:
        """Mutate a request's new object, and return whether it changed. Raises `StatusError`."""
        ...


class _PolicyAndWebhookChain:
    """Runs the admission plugins that users configure: CEL policies first, then webhooks."""

    def __init__(self, listers: ObjectLister, guard: Guard, disabled: DisabledPlugins) -> None:
        self._listers = listers
        self._disabled = disabled
        self._webhooks = WebhookDispatcher(listers, guard, _decode_and_default_mutated_object)
        self._mutating_policies = MutatingPolicyDispatcher(
            listers, guard, _decode_and_default_mutated_object
        )
        self._validating_policies = ValidatingPolicyDispatcher(listers, guard)

    def may_apply_to_write(self, kind: ResourceKind, user: User | None) -> bool:
        """Return whether an admission webhook or policy might apply to a write.

        False if the write is exempt, or if the watch caches show that no webhook or policy exists.
        This is the synchronous fast path of `applies_to_write`.
        """
        if kind.group == ADMISSION_GROUP:
            return False
        if user is None and kind.group_resource in _ESSENTIAL_KINDS:
            return False
        return not self._listers.are_caches_synced_and_empty(_DYNAMIC_ADMISSION_KINDS)

    async def applies_to_write(self, kind: ResourceKind, user: User | None) -> bool:
        """Return whether any webhook or policy exists, and this write is not exempt from them.

        `user` is None for a write by a built-in controller.
        """
        if not self.may_apply_to_write(kind, user):
            return False
        return await self._listers.has_objects_of_any_kind(_DYNAMIC_ADMISSION_KINDS)

    async def _applies_to_request(self, attributes: AdmissionAttributes) -> bool:
        options = attributes.options
        return not options.is_admitted and await self.applies_to_write(
            attributes.kind, options.user
        )

    async def mutate(self, attributes: AdmissionAttributes) -> None:
        """Run the mutating policies and webhooks, and reinvoke them if the object changed."""
        if not await self._applies_to_request(attributes):
            return
        if attributes.kind is PODS and attributes.new and attributes.creates_object:
            # Patches append to this list. Without dynamic admission, the strategy adds it later.
            add_default_tolerations(attributes.new["spec"])
        exposed = _to_scale_attributes_if_scale_request(attributes)
        plugins: dict[AdmissionPluginName, MutatingAdmissionPlugin] = {
            "MutatingAdmissionPolicy": self._mutating_policies,
            "MutatingAdmissionWebhook": self._webhooks,
        }
        mutators = [
            (plugin, ReinvocationContext())
            for name, plugin in plugins.items()
            if name not in self._disabled
        ]
        is_mutated = False
        for mutator, reinvocation in mutators:
            is_mutated |= await mutator.mutate(exposed, reinvocation, is_first_pass=True)
        if not is_mutated:
            return
        await _run_reinvocable_built_in_plugins(attributes, self._listers, self._disabled)
        for mutator, reinvocation in mutators:
            await mutator.mutate(exposed, reinvocation, is_first_pass=False)
        _copy_replicas_from_mutated_scale(attributes, exposed)

    async def validate(self, attributes: AdmissionAttributes) -> None:
        """Run the validating policies and webhooks."""
        if not await self._applies_to_request(attributes):
            return
        exposed = _to_scale_attributes_if_scale_request(attributes)
        if "ValidatingAdmissionPolicy" not in self._disabled:
            await self._validating_policies.validate(exposed)
        if "ValidatingAdmissionWebhook" not in self._disabled:
            await self._webhooks.validate(exposed)


class AdmissionChain:
    """Runs all admission plugins in kube-apiserver's order, except the `disabled` ones."""

    def __init__(
        self,
        listers: ObjectLister | None,
        guard: Guard,
        disabled: DisabledPlugins,
        reserved: ReservedAddressLister | None = None,
    ) -> None:
        """Without `reserved`, Services may have any address, as in Kubernetes."""
        self.reserved = reserved
        self._guard = guard
        self._listers = listers
        self._disabled = disabled
        self._dynamic = (
            None if listers is None else _PolicyAndWebhookChain(listers, guard, disabled)
        )

    async def mutate(self, attributes: AdmissionAttributes) -> Object:
        """Run the mutating admission plugins on a request, and return the mutated object.

        Reinvokes plugins at most once. Raises `StatusError` if a plugin denies the request.
        """
        kind, options = attributes.kind, attributes.options
        if (
            options.subresource == RESIZE_SUBRESOURCE
            and "LimitRanger" not in self._disabled
            and (pod := _new_pod_if_spec_changed(attributes))
        ):
            await set_default_container_resources(pod, self._listers)
        elif options.subresource == "binding" and "PodTopologyLabels" not in self._disabled:
            await add_topology_labels_to_binding(cast("Binding", attributes.new), self._listers)
        await _run_reinvocable_built_in_plugins(attributes, self._listers, self._disabled)
        if self._dynamic is not None and self._dynamic.may_apply_to_write(kind, options.user):
            await self._dynamic.mutate(attributes)
        return attributes.new or {}

    async def pod_topology_labels_for_node(self, node: str) -> dict[str, str]:
        """Return the node's zone and region labels that PodTopologyLabels would add to a pod."""
        is_disabled = "PodTopologyLabels" in self._disabled
        return {} if is_disabled else await node_topology_labels(node, self._listers)

    def may_have_dynamic_admission(self, kind: ResourceKind, user: User | None) -> bool:
        """Return whether an admission webhook or policy might apply to a user's write of a kind."""
        return self._dynamic is not None and self._dynamic.may_apply_to_write(kind, user)

    async def has_dynamic_admission(self, kind: ResourceKind, user: User | None) -> bool:
        """Return whether webhooks or policies can see a write. Built-in controllers are no user."""
        return self._dynamic is not None and await self._dynamic.applies_to_write(kind, user)

    async def validate(self, attributes: AdmissionAttributes) -> None:
        """Run validating admission on a valid object. Raises `StatusError` to deny the request."""
        kind, options = attributes.kind, attributes.options
        if kind is POD_CERTIFICATE_REQUESTS and self._listers is not None:
            await validate_pod_certificate_request(attributes, self._listers)
        if options.authorize_grant is not None or kind.group in (CHARTS_GROUP, RESOURCE_GROUP):
            await self._prevent_escalation(attributes)
        if "LimitRanger" not in self._disabled:
            await enforce_limit_ranges(attributes, self._listers)
        if options.subresource in _POD_SPEC_SUBRESOURCES:
            await self._validate_pod_spec_subresource(attributes)
        if kind is SERVICES and self.reserved is not None and attributes.operation != "CONNECT":
            await validate_service_addresses(attributes, self.reserved, self._listers, self._guard)
        if kind is PRIORITY_CLASSES and "Priority" not in self._disabled:
            await validate_single_global_default(attributes, self._listers)
        if kind is PERSISTENT_VOLUME_CLAIMS and "PersistentVolumeClaimResize" not in self._disabled:
            await validate_claim_resize(attributes, self._listers)
        if kind.group_resource in TEAM_KINDS and options.subresource in POD_SECURITY_SUBRESOURCES:
            await self._validate_rules_of_namespace(attributes)
        if self._dynamic is not None and self._dynamic.may_apply_to_write(kind, options.user):
            await self._dynamic.validate(attributes)

    async def _prevent_escalation(self, attributes: AdmissionAttributes) -> None:
        """Deny a write that would give its user more permissions. Raises `StatusError`."""
        if attributes.options.authorize_grant is not None and attributes.new is not None:
            await attributes.options.authorize_grant(attributes.new, attributes.old)
        if attributes.kind.group == CHARTS_GROUP and self._listers is not None:
            await validate_chart_writer(attributes, self._listers, self._guard)
        if attributes.kind.group == RESOURCE_GROUP and self._listers is not None:
            await validate_resource_claim_writer(attributes, self._listers, self._guard)

    async def _validate_rules_of_namespace(self, attributes: AdmissionAttributes) -> None:
        """Apply Pod Security and the rules for teams. Raises `StatusError`."""
        if attributes.new is None or self._listers is None:
            return
        is_enabled = "PodSecurity" not in self._disabled
        if is_enabled and attributes.kind.group_resource in POD_SECURITY_KINDS:
            await validate_pod_security(attributes, attributes.new, self._listers)
        await validate_team_rules(attributes, attributes.new, self._listers)

    async def _validate_pod_spec_subresource(self, attributes: AdmissionAttributes) -> None:
        """Validate a resize or new ephemeral containers. Raises `StatusError`."""
        if self._listers is None or not (pod := _new_pod_if_spec_changed(attributes)):
            return
        if attributes.options.subresource == RESIZE_SUBRESOURCE:
            if "LimitRanger" not in self._disabled:
                await enforce_limit_ranges_on_pod(pod, self._listers)
            if "PodResizeValidator" not in self._disabled:
                await validate_resize_fits_node(pod, self._listers)
        elif "ServiceAccount" not in self._disabled:
            await validate_ephemeral_container_secrets(pod, self._listers)


def _new_pod_if_spec_changed(attributes: AdmissionAttributes) -> Pod | None:
    new, old = attributes.new, attributes.old
    if new is None or old is None or semantic_equal(new["spec"], old["spec"], POD_SPEC):
        return None
    return cast("Pod", new)


def _decode_and_default_mutated_object(attributes: AdmissionAttributes, patched: Object) -> Object:
    """Decode and default an object that a webhook or policy patched. Raises `StatusError`."""
    subresource = attributes.kind.subresources.get(attributes.options.subresource)
    if subresource is not None and subresource.kind != attributes.kind.kind:
        return decode_subresource_body(subresource, patched)
    item = decode_request_object(attributes.kind, patched, WriteOptions(validation="Ignore"))
    original, metadata = (attributes.new or item)["metadata"], item["metadata"]
    for name in (*_SYSTEM_METADATA, *(("name",) if attributes.operation == "UPDATE" else ())):
        if name in original:
            metadata[name] = original[name]
        else:
            metadata.pop(name, None)
    strategy_for_kind(attributes.kind).set_defaults(item)
    return item


async def _run_reinvocable_built_in_plugins(
    attributes: AdmissionAttributes, listers: ObjectLister | None, disabled: DisabledPlugins
) -> None:
    """Run the built-in plugins for new objects, and NodeRestriction. Raises `StatusError`.

    As in upstream's `reinvoker`, they run once more if a policy or webhook has changed the object.
    """
    if attributes.kind is PODS and listers is not None and not attributes.options.subresource:
        await set_team_pod_defaults(attributes, listers)
    if attributes.kind is SERVICES and listers is not None and not attributes.connect_metadata:
        await drop_shared_names_of_team(attributes, listers)
    for name, plugin in _CREATE_PLUGINS.get(attributes.kind.group_resource, ()):
        if attributes.creates_object and name not in disabled:
            await plugin(attributes.new or {}, listers)
    if attributes.kind is INGRESSES and attributes.new and not attributes.options.subresource:
        admit_site(attributes.new)
    await admit_node_restriction(attributes, listers)


def _to_scale_attributes_if_scale_request(attributes: AdmissionAttributes) -> AdmissionAttributes:
    """For a `/scale` request, return the attributes with Scales as the old and new object."""
    if attributes.options.subresource != _SCALE or attributes.new is None or attributes.old is None:
        return attributes
    custom = attributes.kind.custom
    new, old = (
        to_scale_subresource(attributes.new, custom),
        to_scale_subresource(attributes.old, custom),
    )
    return msgspec.structs.replace(attributes, new=new, old=old)


def _copy_replicas_from_mutated_scale(
    attributes: AdmissionAttributes, mutated: AdmissionAttributes
) -> None:
    """Copy `spec.replicas` from a mutated Scale to the object of the request."""
    if mutated is attributes or attributes.new is None or mutated.new is None:
        return
    custom, replicas = attributes.kind.custom, mutated.new["spec"].get("replicas", 0)
    if replicas != to_scale_subresource(attributes.new, custom)["spec"]["replicas"]:
        attributes.new = with_replicas(attributes.new, replicas, custom)
