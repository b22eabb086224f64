"""The parameters of a policy: objects to which its bindings refer."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.model.label_selector import read_selector

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.requests import AdmissionRequest
    from decube.parts.orchestrator.registry.known import Listers


class Misconfigured(Exception):
    """A binding that cannot be used for a request."""


async def params_for(
    policy: Object, binding: Object, request: AdmissionRequest, known: Listers
) -> list[Object | None]:
    """Return the parameters; a policy is evaluated for each. Raises `Misconfigured`."""
    wanted, reference = policy["spec"].get("paramKind"), binding["spec"].get("paramRef")
    if wanted is None or reference is None:
        return [None]
    kind = known.kind_named(wanted["apiVersion"], wanted["kind"])
    if kind is None:
        text = f"{wanted['apiVersion']}, Kind={wanted['kind']}"
        raise Misconfigured(f"failed to find resource referenced by paramKind: '{text}'")
    namespace = reference.get("namespace") or ""
    if namespace and not kind.is_namespaced:
        text = "paramRef.namespace must not be provided for a cluster-scoped `paramKind`"
        raise Misconfigured(text)
    if kind.is_namespaced:
        namespace = namespace or request.namespace
        if not namespace:
            text = (
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped "
                "resources"
            )
            raise Misconfigured(text)
    if name := reference.get("name"):
        found = await known.get(kind, namespace, name)
        params: list[Object | None] = [] if found is None else [found]
    else:
        selector = read_selector(reference.get("selector") or {})
        params = [
            one
            for one in await known.all(kind, namespace)
            if selector.matches(one["metadata"].get("labels") or {})
        ]
    if not params and reference.get("parameterNotFoundAction") == "Deny":
        raise Misconfigured(
            "no params found for policy binding with `Deny` parameterNotFoundAction"
        )
    return params
