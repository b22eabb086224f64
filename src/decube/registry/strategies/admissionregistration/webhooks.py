"""The strategy of MutatingWebhookConfigurations and ValidatingWebhookConfigurations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from decube.kube.api import MutatingWebhookConfiguration
from decube.kube.kinds import REVIEW_GROUPS, WEBHOOK_REVIEW_VERSIONS, built_in_kinds
from decube.kube.validation import formats
from decube.kube.validation.values import enumerate_with_duplicate_flag, validate_port
from decube.registry.strategies.admissionregistration.matching import (
    FAILURE_POLICIES,
    REINVOCATION_POLICIES,
    AdmissionRegistrationBaseStrategy,
    set_match_criteria_defaults,
    validate_match_conditions,
    validate_match_policy_and_selectors,
    validate_rule_with_operations,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import MutatingWebhook
    from decube.kube.field_errors import FieldErrorList

_SIDE_EFFECTS: Final = frozenset({"None", "NoneOnDryRun"})
_URL_FORMAT_HINT: Final = "; desired format: https://host[/path]"
_TIMEOUT_S_MAX: Final = 30
_NAME_SEGMENTS_MIN: Final = 3


class WebhookConfigurationStrategy(AdmissionRegistrationBaseStrategy[MutatingWebhookConfiguration]):
    """The strategy of MutatingWebhookConfigurations and ValidatingWebhookConfigurations."""

    def __init__(self, *, is_mutating: bool) -> None:
        self._is_mutating = is_mutating

    def set_defaults(self, configuration: MutatingWebhookConfiguration) -> None:
        """Set the defaults of each webhook."""
        for webhook in configuration.get("webhooks") or ():
            webhook.setdefault("failurePolicy", "Fail")
            webhook.setdefault("timeoutSeconds", 10)
            set_match_criteria_defaults(webhook, "rules")
            if self._is_mutating:
                webhook.setdefault("reinvocationPolicy", "Never")
            if service := webhook["clientConfig"].get("service"):
                service.setdefault("port", 443)

    def validate(self, configuration: MutatingWebhookConfiguration, errors: FieldErrorList) -> None:
        """Validate each webhook, and that their names are unique."""
        names = set()
        for index, webhook in enumerate(configuration.get("webhooks") or ()):
            webhook_path = f"webhooks[{index}]"
            _validate_webhook(webhook, webhook_path, errors)
            if webhook["name"] in names:
                errors.duplicate(f"{webhook_path}.name", webhook["name"])
            names.add(webhook["name"])

    def warnings(self, configuration: MutatingWebhookConfiguration) -> Iterator[str]:
        """Warn about rules that name kinds exempt from webhooks, such as TokenReview."""
        reviews = [kind for kind in built_in_kinds() if kind.group in REVIEW_GROUPS]
        for index, webhook in enumerate(configuration.get("webhooks") or ()):
            for position, rule in enumerate(webhook.get("rules") or ()):
                groups, resources = rule.get("apiGroups", ()), rule.get("resources", ())
                for kind in reviews:
                    if kind.group in groups and kind.resource in resources:
                        yield (
                            f"webhooks[{index}].rules[{position}]: {kind.group_resource} is "
                            "excluded from admission webhooks; this rule will have no effect"
                        )


def _validate_webhook(webhook: MutatingWebhook, path: str, errors: FieldErrorList) -> None:
    _validate_webhook_name(webhook["name"], f"{path}.name", errors)
    for index, rule in enumerate(webhook.get("rules") or ()):
        validate_rule_with_operations(rule, f"{path}.rules[{index}]", errors)
    for name, allowed in (
        ("failurePolicy", FAILURE_POLICIES),
        ("sideEffects", _SIDE_EFFECTS),
        ("reinvocationPolicy", REINVOCATION_POLICIES),
    ):
        if (value := webhook.get(name)) is not None and value not in allowed:
            errors.unsupported(f"{path}.{name}", value, allowed)
    if webhook.get("sideEffects") is None:
        errors.required(
            f"{path}.sideEffects", f"must specify one of {', '.join(sorted(_SIDE_EFFECTS))}"
        )
    if not 1 <= webhook["timeoutSeconds"] <= _TIMEOUT_S_MAX:
        detail = "the timeout value must be between 1 and 30 seconds"
        errors.invalid(f"{path}.timeoutSeconds", webhook["timeoutSeconds"], detail)
    validate_match_policy_and_selectors(webhook, path, errors)
    validate_client_config(webhook["clientConfig"], f"{path}.clientConfig", errors)
    validate_match_conditions(
        webhook.get("matchConditions") or (), f"{path}.matchConditions", errors
    )
    validate_review_versions(
        webhook.get("admissionReviewVersions") or [], f"{path}.admissionReviewVersions", errors
    )


def _validate_webhook_name(name: str, path: str, errors: FieldErrorList) -> None:
    if not name:
        errors.required(path)
    elif problem := formats.subdomain(name):
        errors.invalid(path, name, problem)
    elif len(name.split(".")) < _NAME_SEGMENTS_MIN:
        detail = "should be a domain with at least three segments separated by dots"
        errors.invalid(path, name, detail)


def validate_client_config(config: Mapping[str, Any], path: str, errors: FieldErrorList) -> None:
    """Validate a webhook's `clientConfig`: exactly one of `url` and `service`."""
    url, service = config.get("url"), config.get("service")
    if (url is None) == (service is None):
        errors.required(path, "exactly one of url or service is required")
    elif url is not None:
        _validate_url(url, f"{path}.url", errors)
    elif service is not None:
        for name in ("name", "namespace"):
            if not service.get(name):
                errors.required(f"{path}.service.{name}")
        validate_port(service["port"], f"{path}.service.port", errors)
        url_path = service.get("path") or "/"
        if not url_path.startswith("/"):
            errors.invalid(f"{path}.service.path", url_path, "must start with a '/'")


def _validate_url(url: str, path: str, errors: FieldErrorList) -> None:
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError as error:
        errors.required(path, f"url must be a valid URL: {error}{_URL_FORMAT_HINT}")
        return
    if parts.scheme != "https":
        errors.invalid(
            path, parts.scheme, f"'https' is the only allowed URL scheme{_URL_FORMAT_HINT}"
        )
    if not parts.hostname:
        errors.invalid(path, "", f"host must be specified{_URL_FORMAT_HINT}")
    for value, detail in (
        (parts.netloc.rpartition("@")[0], "user information is not permitted in the URL"),
        (parts.fragment, "fragments are not permitted in the URL"),
        (parts.query, "query parameters are not permitted in the URL"),
    ):
        if value:
            errors.invalid(path, value, detail)


def validate_review_versions(versions: list[str], path: str, errors: FieldErrorList) -> None:
    """Validate `admissionReviewVersions` or `conversionReviewVersions`."""
    supported = ", ".join(WEBHOOK_REVIEW_VERSIONS)
    if not versions:
        errors.required(path, f"must specify one of {supported}")
        return
    for index, version, is_repeated in enumerate_with_duplicate_flag(versions):
        if is_repeated:
            errors.invalid(f"{path}[{index}]", version, "duplicate version")
    if not set(versions) & set(WEBHOOK_REVIEW_VERSIONS):
        errors.invalid(path, versions, f"must include at least one of {supported}")
