"""Matches requests against the rules of a FlowSchema, like upstream's `matchesFlowSchema`.

Earlier releases stored FlowSchemas without validation, so any field can be missing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.access.users import service_account_user_name

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import (
        FlowcontrolV1Subject,
        FlowSchemaSpec,
        NonResourcePolicyRule,
        ResourcePolicyRule,
    )


class RequestDigest(NamedTuple):
    """The request attributes that FlowSchemas match on. `resource` is "" for a non-resource URL."""

    user: str
    groups: tuple[str, ...]
    verb: str
    api_group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    path: str = ""


def matches_flow_schema(request: RequestDigest, spec: FlowSchemaSpec) -> bool:
    """Return whether a rule of a FlowSchema matches both the user and the resource or URL."""
    for rule in spec.get("rules") or ():
        if not any(_matches_subject(request, subject) for subject in rule.get("subjects") or ()):
            continue
        if request.resource:
            if any(
                _matches_resource_rule(request, policy_rule)
                for policy_rule in rule.get("resourceRules") or ()
            ):
                return True
        elif any(
            _matches_non_resource_rule(request, policy_rule)
            for policy_rule in rule.get("nonResourceRules") or ()
        ):
            return True
    return False


def _matches_subject(request: RequestDigest, subject: FlowcontrolV1Subject) -> bool:
    match subject:
        case {"kind": "User", "user": {"name": name}}:
            return name in ("*", request.user)
        case {"kind": "Group", "group": {"name": name}}:
            return name == "*" or name in request.groups
        case {"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": name}}:
            prefix = service_account_user_name(namespace, "")
            return request.user.startswith(prefix) and name in ("*", request.user[len(prefix) :])
    return False


def _matches_resource_rule(request: RequestDigest, rule: ResourcePolicyRule) -> bool:
    resource = "/".join(filter(None, (request.resource, request.subresource)))
    return (
        _contains_value_or_wildcard(rule.get("verbs"), request.verb)
        and _contains_value_or_wildcard(rule.get("apiGroups"), request.api_group)
        and _contains_value_or_wildcard(rule.get("resources"), resource)
        and (
            _contains_value_or_wildcard(rule.get("namespaces"), request.namespace)
            if request.namespace
            else rule.get("clusterScope", False)
        )
    )


def _matches_non_resource_rule(request: RequestDigest, rule: NonResourcePolicyRule) -> bool:
    return _contains_value_or_wildcard(rule.get("verbs"), request.verb) and any(
        url in ("*", request.path) or request.path.startswith(f"{url.rstrip('*').rstrip('/')}/")
        for url in rule.get("nonResourceURLs") or ()
    )


def _contains_value_or_wildcard(listed: Sequence[str] | None, value: str) -> bool:
    return listed is not None and ("*" in listed or value in listed)
