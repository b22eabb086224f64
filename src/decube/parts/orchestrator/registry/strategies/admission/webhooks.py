"""The rules of MutatingWebhookConfigurations and ValidatingWebhookConfigurations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.parts.orchestrator.registry.strategies.admission.choices import (
    check_choice,
    check_rule,
    default_choice,
)
from decube.parts.orchestrator.registry.strategies.admission.conditions import check_conditions
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.duplicates import with_repeats
from decube.parts.orchestrator.validation.values import check_port

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_VERSIONS: Final = ("v1", "v1beta1")
_FAILURES: Final = frozenset({"Fail", "Ignore"})
_EFFECTS: Final = frozenset({"None", "NoneOnDryRun"})
_REPETITIONS: Final = frozenset({"IfNeeded", "Never"})
_FORM: Final = "; desired format: https://host[/path]"
_TIMEOUT_S_MAX: Final = 30
_NAME_PARTS_MIN: Final = 3


class WebhookConfigurations(Strategy):
    """Servers that check requests, or also change objects."""

    def __init__(self, *, is_mutating: bool) -> None:
        self._is_mutating = is_mutating

    def set_defaults(self, item: Object) -> None:
        """Set the defaults of each webhook."""
        for hook in item.get("webhooks") or ():
            hook.setdefault("failurePolicy", "Fail")
            hook.setdefault("timeoutSeconds", 10)
            default_choice(hook, "rules")
            if self._is_mutating:
                hook.setdefault("reinvocationPolicy", "Never")
            if service := hook["clientConfig"].get("service"):
                service.setdefault("port", 443)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check each webhook."""
        names = set()
        for number, hook in enumerate(item.get("webhooks") or ()):
            at = f"webhooks[{number}]"
            _check_hook(hook, at, causes)
            if hook["name"] in names:
                causes.duplicate(f"{at}.name", hook["name"])
            names.add(hook["name"])


def _check_hook(hook: Object, at: str, causes: FieldErrors) -> None:
    _check_name(hook["name"], f"{at}.name", causes)
    for number, rule in enumerate(hook.get("rules") or ()):
        check_rule(rule, f"{at}.rules[{number}]", causes)
    for name, choices in (
        ("failurePolicy", _FAILURES),
        ("sideEffects", _EFFECTS),
        ("reinvocationPolicy", _REPETITIONS),
    ):
        if hook.get(name) is not None and hook[name] not in choices:
            causes.unsupported(f"{at}.{name}", hook[name], choices)
    if hook.get("sideEffects") is None:
        causes.required(f"{at}.sideEffects", f"must specify one of {', '.join(sorted(_EFFECTS))}")
    if not 1 <= hook["timeoutSeconds"] <= _TIMEOUT_S_MAX:
        text = "the timeout value must be between 1 and 30 seconds"
        causes.invalid(f"{at}.timeoutSeconds", hook["timeoutSeconds"], text)
    check_choice(hook, at, causes)
    check_client(hook["clientConfig"], f"{at}.clientConfig", causes)
    check_conditions(hook.get("matchConditions") or (), f"{at}.matchConditions", causes)
    check_review_versions(
        hook.get("admissionReviewVersions") or [], f"{at}.admissionReviewVersions", causes
    )


def _check_name(name: str, field: str, causes: FieldErrors) -> None:
    if not name:
        causes.required(field)
    elif fault := formats.subdomain(name):
        causes.invalid(field, name, fault)
    elif len(name.split(".")) < _NAME_PARTS_MIN:
        text = "should be a domain with at least three segments separated by dots"
        causes.invalid(field, name, text)


def check_client(config: Object, at: str, causes: FieldErrors) -> None:
    """Check where a webhook is."""
    url, service = config.get("url"), config.get("service")
    if (url is None) == (service is None):
        causes.required(at, "exactly one of url or service is required")
    elif url is not None:
        _check_url(url, f"{at}.url", causes)
    elif service is not None:
        for name in ("name", "namespace"):
            if not service.get(name):
                causes.required(f"{at}.service.{name}")
        check_port(service["port"], f"{at}.service.port", causes)
        path = service.get("path") or "/"
        if not path.startswith("/"):
            causes.invalid(f"{at}.service.path", path, "must start with a '/'")


def _check_url(url: str, field: str, causes: FieldErrors) -> None:
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError as error:
        causes.required(field, f"url must be a valid URL: {error}{_FORM}")
        return
    if parts.scheme != "https":
        causes.invalid(field, parts.scheme, f"'https' is the only allowed URL scheme{_FORM}")
    if not parts.hostname:
        causes.invalid(field, "", f"host must be specified{_FORM}")
    for value, text in (
        (parts.netloc.rpartition("@")[0], "user information is not permitted in the URL"),
        (parts.fragment, "fragments are not permitted in the URL"),
        (parts.query, "query parameters are not permitted in the URL"),
    ):
        if value:
            causes.invalid(field, value, text)


def check_review_versions(versions: list[str], field: str, causes: FieldErrors) -> None:
    """Check in which versions a webhook understands reviews."""
    known = ", ".join(_VERSIONS)
    if not versions:
        causes.required(field, f"must specify one of {known}")
        return
    for number, version, is_repeated in with_repeats(versions):
        if is_repeated:
            causes.invalid(f"{field}[{number}]", version, "duplicate version")
    if not set(versions) & set(_VERSIONS):
        causes.invalid(field, versions, f"must include at least one of {known}")
