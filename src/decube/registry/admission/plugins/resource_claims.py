"""Who may ask for admin access to devices, allocate a claim, or report on a driver's devices.

Kubernetes checks this in the strategies, so the errors are field errors and cannot be disabled.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.access.permissions import Attributes, Permission, denial_message
from decube.kit.errors import Denied, Unauthenticated
from decube.kube.devices.claims import (
    ADMIN_ACCESS_LABEL,
    RESOURCE_GROUP,
    allocated_devices_of,
    device_requests_of,
)
from decube.kube.errors import forbidden, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import NAMESPACES, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS
from decube.kube.node_affinity import NodeSelectorMatcher

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.permissions import Verb
    from decube.access.users import User
    from decube.kube.metadata import Object
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister


async def validate_resource_claim_writer(
    attributes: AdmissionAttributes, listers: ObjectLister, guard: Guard
) -> None:
    """Raise a 422 `StatusError` if a write of a claim or a template needs more permissions."""
    kind, new, user = attributes.kind, attributes.new, attributes.options.user
    if new is None or kind not in (RESOURCE_CLAIMS, RESOURCE_CLAIM_TEMPLATES):
        return
    errors = FieldErrorList()
    if path := _path_of_new_admin_access(attributes, new):
        labels = await listers.get_labels(NAMESPACES, "", attributes.namespace)
        if labels.get(ADMIN_ACCESS_LABEL) != "true":
            label = f"the `{ADMIN_ACCESS_LABEL}: true` label on the containing namespace"
            errors.forbidden(path, f"admin access to devices requires {label}")
    if attributes.options.subresource == "status" and user is not None:
        _authorize_status_change(attributes, user, guard, errors)
    if errors:
        raise invalid(kind, attributes.name, errors)


def _path_of_new_admin_access(attributes: AdmissionAttributes, new: Object) -> str:
    if attributes.old is None:
        is_claim = attributes.kind is RESOURCE_CLAIMS
        spec, prefix = (new["spec"], "spec") if is_claim else (new["spec"]["spec"], "spec.spec")
        for path, request in device_requests_of(spec):
            if request.get("adminAccess"):
                return f"{prefix}.devices.{path}.adminAccess"
    elif not allocated_devices_of(attributes.old):
        for index, result in enumerate(allocated_devices_of(new)):
            if result.get("adminAccess"):
                return f"status.allocation.devices.results[{index}].adminAccess"
    return ""


def _authorize_status_change(
    attributes: AdmissionAttributes, user: User, guard: Guard, errors: FieldErrorList
) -> None:
    """Like `AuthorizedForBinding` and `AuthorizedForDeviceStatus`."""
    new, old = ((claim or {}).get("status", {}) for claim in (attributes.new, attributes.old))
    verb = "patch" if attributes.options.is_patch or attributes.options.is_applied else "update"

    def denial(verb: str, subresource: str, namespace: str = "", name: str = "") -> str:
        permission = Permission(cast("Verb", verb), f"resourceclaims/{subresource}", RESOURCE_GROUP)
        action = Attributes(permission, namespace, name)
        try:
            guard.check(user, action)
        except Denied, Unauthenticated:
            return forbidden(RESOURCE_CLAIMS, name, denial_message(user.name, action)).message
        return ""

    is_rebound = any(new.get(field) != old.get(field) for field in ("allocation", "reservedFor"))
    if is_rebound and (reason := denial(verb, "binding")):
        needed = f'resource="resourceclaims/binding", verb="{verb}" permission: {reason}'
        errors.forbidden(
            "status", f"changing status.allocation or status.reservedFor requires {needed}"
        )
    if "allocation" not in new:
        return  # The reports of the drivers go with the allocation.
    verbs = [f"arbitrary-node:{verb}"]
    nodes = NodeSelectorMatcher(new["allocation"].get("nodeSelector", {})).node_names
    if nodes == [_node_of_service_account(user)]:
        verbs.insert(0, f"associated-node:{verb}")
    before, after = old.get("devices") or [], new.get("devices") or []
    changed = [report for report in before + after if (report in before) != (report in after)]
    for driver in sorted({report.get("driver", "") for report in changed}):
        reasons = [denial(name, "driver", attributes.namespace, driver) for name in verbs]
        if all(reasons):
            needed = f'resource="resourceclaims/driver", verb="[{" ".join(verbs)}]" permission'
            errors.forbidden(
                "status.devices", f"changing status.devices requires {needed}: {reasons[0]}"
            )


def _node_of_service_account(user: User) -> str:
    """Return the node that a service account's token names, or ""."""
    nodes = dict(user.extra).get("authentication.kubernetes.io/node-name", ())
    is_account = user.name.startswith("system:serviceaccount:")
    return nodes[0] if is_account and len(nodes) == 1 else ""
