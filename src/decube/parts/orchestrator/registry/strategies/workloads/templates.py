"""What kinds that make pods from a template have in common."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from decube.kit.errors import Invalid
from decube.model.label_selector import read_selector
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Described
from decube.parts.orchestrator.validation.pod_specs import check_template, default_pod_spec
from decube.parts.orchestrator.validation.selectors import check_selector

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_ALWAYS: Final = ("Always",)


class PodOwner(Described):
    """The rules of a kind with `spec.selector` and `spec.template`, whose pods always run.

    `immutable` has the fields of the spec that cannot change.
    """

    defaults: ClassVar[dict[str, object]] = {}
    immutable: tuple[str, ...] = ("selector",)

    def set_defaults(self, item: Object) -> None:
        """Set the defaults of the spec."""
        spec = item["spec"]
        for name, value in self.defaults.items():
            spec.setdefault(name, value)
        default_pod_spec(spec["template"]["spec"])

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check fields that cannot change."""
        check_same(item["spec"], before["spec"], self.immutable, causes)


def check_same(spec: Object, before: Object, names: tuple[str, ...], causes: FieldErrors) -> None:
    """Check that fields of a spec have not changed."""
    for name in names:
        if spec.get(name) != before.get(name):
            causes.invalid(f"spec.{name}", spec.get(name), IMMUTABLE)


def check_selection(spec: Object, title: str, causes: FieldErrors) -> None:
    """Check the selector, that it selects the pods of the template, and the template."""
    selector, field, faults = spec.get("selector"), "spec.selector", len(causes)
    if selector is None:
        causes.required(field)
    else:
        check_selector(selector, field, causes)
        if not selector:
            causes.invalid(field, selector, f"empty selector is invalid for {title}")
    if len(causes) > faults and selector:
        causes.invalid(field, selector, "invalid label selector")
    elif check_match(spec, causes, all_match=selector == {}):
        check_template(spec["template"], "spec.template", causes)


def check_match(spec: Object, causes: FieldErrors, *, all_match: bool = False) -> bool:
    """Check that the selector has the pods of the template. Return whether it can be read."""
    labels, selector = spec["template"]["metadata"].get("labels"), spec.get("selector")
    try:
        matches = selector is not None and read_selector(selector).matches(labels or {})
    except Invalid:
        causes.invalid("spec.selector", selector, "invalid label selector")
        return False
    if not matches and not all_match:
        shown = None if labels is None else dict(sorted(labels.items()))
        text = "`selector` does not match template `labels`"
        causes.invalid("spec.template.metadata.labels", shown, text)
    return True


def shown_strategy(strategy: Object) -> Object:
    """Return a strategy of an unknown type as Kubernetes shows it in messages."""
    return {"Type": strategy["type"], "RollingUpdate": strategy.get("rollingUpdate")}


def check_always(spec: Object, title: str, causes: FieldErrors) -> None:
    """Check that the pods of a template run until they are deleted."""
    pod, field = spec["template"]["spec"], "spec.template.spec"
    if pod["restartPolicy"] not in _ALWAYS:
        causes.unsupported(f"{field}.restartPolicy", pod["restartPolicy"], _ALWAYS)
    if "activeDeadlineSeconds" in pod:
        text = f"activeDeadlineSeconds in {title} is not Supported"
        causes.forbidden(f"{field}.activeDeadlineSeconds", text)
