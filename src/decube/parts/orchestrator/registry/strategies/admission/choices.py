"""Which requests a webhook or a policy is for: defaults and checks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation.selectors import check_selector

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_SELECTORS: Final = ("namespaceSelector", "objectSelector")
_OPERATIONS: Final = frozenset({"*", "CREATE", "UPDATE", "DELETE", "CONNECT"})
_SCOPES: Final = frozenset({"*", "Cluster", "Namespaced"})
_POLICIES: Final = frozenset({"Exact", "Equivalent"})


def default_choice(source: Object, *rules: str) -> None:
    """Set the defaults of selectors and of lists of rules."""
    source.setdefault("matchPolicy", "Equivalent")
    for name in _SELECTORS:
        source.setdefault(name, {})
    for name in rules:
        for rule in source.get(name) or ():
            rule.setdefault("scope", "*")


def check_choice(source: Object, at: str, causes: FieldErrors) -> None:
    """Check the selectors and the match policy."""
    if source.get("matchPolicy", "Exact") not in _POLICIES:
        causes.unsupported(f"{at}.matchPolicy", source["matchPolicy"], _POLICIES)
    for name in _SELECTORS:
        check_selector(source.get(name), f"{at}.{name}", causes)


def check_rule(rule: Object, at: str, causes: FieldErrors) -> None:
    """Check one rule."""
    operations = rule.get("operations") or []
    if not operations:
        causes.required(f"{at}.operations")
    _check_alone(operations, f"{at}.operations", "operations", causes)
    for number, operation in enumerate(operations):
        if operation not in _OPERATIONS:
            causes.unsupported(f"{at}.operations[{number}]", operation, _OPERATIONS)
    for name, title in (("apiGroups", "API groups"), ("apiVersions", "API versions")):
        if not rule.get(name):
            causes.required(f"{at}.{name}")
        _check_alone(rule.get(name) or [], f"{at}.{name}", title, causes)
    for number, version in enumerate(rule.get("apiVersions") or ()):
        if not version:
            causes.required(f"{at}.apiVersions[{number}]")
    _check_resources(rule.get("resources") or [], f"{at}.resources", causes)
    if rule.get("scope", "*") not in _SCOPES:
        causes.unsupported(f"{at}.scope", rule["scope"], _SCOPES)


def _check_alone(values: list[str], field: str, title: str, causes: FieldErrors) -> None:
    if len(values) > 1 and "*" in values:
        causes.invalid(field, values, f"if '*' is present, must not specify other {title}")


def _check_resources(resources: list[str], field: str, causes: FieldErrors) -> None:
    """Check resources: none may be chosen twice, by its name and by `*`."""
    if not resources:
        causes.required(field)
    seen: set[str] = set()
    for number, text in enumerate(resources):
        here = f"{field}[{number}]"
        name, slash, part = text.partition("/")
        if not text:
            causes.required(here)
        if not slash:
            continue
        for wider in (f"{name}/*", f"*/{part}"):
            if wider in seen:
                causes.invalid(here, text, f"if '{wider}' is present, must not specify {text}")
        seen.add(text)
    if len(resources) > 1 and "*/*" in resources:
        text = "if '*/*' is present, must not specify other resources"
        causes.invalid(field, resources, text)
    if "*" in resources and any("/" not in one and one != "*" for one in resources):
        text = "if '*' is present, must not specify other resources without subresources"
        causes.invalid(field, resources, text)
