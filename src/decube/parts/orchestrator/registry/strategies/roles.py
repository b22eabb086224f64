"""Roles and their bindings. Their names can have colons, such as `system:node`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.authorization.kinds import ACTIONS_MAX
from decube.access.authorization.types import GROUP
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.selectors import check_selector
from decube.parts.orchestrator.validation.values import check_form

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_SUBJECTS: Final = frozenset({"User", "Group"})
_OF_RESOURCES: Final = ("apiGroups", "resources", "resourceNames")


class Roles(Data):
    """Permissions."""

    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the rules, and the selectors of a role that collects others."""
        for number, rule in enumerate(item.get("rules") or ()):
            _check_rule(rule, f"rules[{number}]", causes, is_namespaced=item["kind"] == "Role")
        if "aggregationRule" in item:
            at = "aggregationRule.clusterRoleSelectors"
            selectors = item["aggregationRule"].get("clusterRoleSelectors") or ()
            if not selectors:
                text = "at least one clusterRoleSelector required if aggregationRule is non-nil"
                causes.required(at, text)
            for number, selector in enumerate(selectors):
                check_selector(selector, f"{at}[{number}]", causes)


class RoleBindings(Data):
    """Who has the permissions of a role."""

    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def set_defaults(self, item: Object) -> None:
        """Set the groups of the role, and of users and groups of users."""
        if not item["roleRef"].get("apiGroup"):
            item["roleRef"] = {**item["roleRef"], "apiGroup": GROUP}
        if item.get("subjects"):
            item["subjects"] = [
                {**one, "apiGroup": GROUP}
                if one["kind"] in _SUBJECTS and not one.get("apiGroup")
                else one
                for one in item["subjects"]
            ]

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the role and the subjects."""
        role, is_namespaced = item["roleRef"], item["kind"] == "RoleBinding"
        if role["apiGroup"] != GROUP:
            causes.unsupported("roleRef.apiGroup", role["apiGroup"], (GROUP,))
        kinds = ("Role", "ClusterRole") if is_namespaced else ("ClusterRole",)
        if role["kind"] not in kinds:
            causes.unsupported("roleRef.kind", role["kind"], kinds)
        if not role["name"]:
            causes.required("roleRef.name")
        check_form(role["name"], formats.path_segment, "roleRef.name", causes)
        for number, subject in enumerate(item.get("subjects") or ()):
            _check_subject(subject, f"subjects[{number}]", causes, is_namespaced=is_namespaced)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a binding keeps its role."""
        if item["roleRef"] != before["roleRef"]:
            causes.invalid("roleRef", item["roleRef"], IMMUTABLE)


def _check_rule(rule: Object, at: str, causes: FieldErrors, *, is_namespaced: bool) -> None:
    if not rule.get("verbs"):
        causes.required(f"{at}.verbs", "verbs must contain at least one value")
    if urls := rule.get("nonResourceURLs"):
        field = f"{at}.nonResourceURLs"
        if is_namespaced:
            causes.invalid(field, urls, "namespaced rules cannot apply to non-resource URLs")
        if any(rule.get(name) for name in _OF_RESOURCES):
            text = "rules cannot apply to both regular resources and non-resource URLs"
            causes.invalid(field, urls, text)
        return
    if not rule.get("apiGroups"):
        causes.required(f"{at}.apiGroups", "resource rules must supply at least one api group")
    if not rule.get("resources"):
        causes.required(f"{at}.resources", "resource rules must supply at least one resource")
    combinations = 1
    for name in ("verbs", *_OF_RESOURCES):
        combinations *= len(rule.get(name) or "*")
    if combinations > ACTIONS_MAX:
        causes.forbidden(at, f"allows more than {ACTIONS_MAX} combinations: write several rules")


def _check_subject(subject: Object, at: str, causes: FieldErrors, *, is_namespaced: bool) -> None:
    name, kind, group = subject["name"], subject["kind"], subject.get("apiGroup", "")
    if not name:
        causes.required(f"{at}.name")
    if kind == "ServiceAccount":
        if name:
            check_form(name, formats.subdomain, f"{at}.name", causes)
        if group:
            causes.unsupported(f"{at}.apiGroup", group, ("",))
        if not is_namespaced and not subject.get("namespace"):
            causes.required(f"{at}.namespace")
    elif kind not in _SUBJECTS:
        causes.unsupported(f"{at}.kind", kind, ("ServiceAccount", "User", "Group"))
    elif group != GROUP:
        causes.unsupported(f"{at}.apiGroup", group, (GROUP,))
