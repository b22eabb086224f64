"""The rules of Jobs."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any, Final

from decube.model.label_selector import read_selector
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Described
from decube.parts.orchestrator.registry.strategies.workloads.job_policies import (
    check_failure_policy,
    check_success_policy,
)
from decube.parts.orchestrator.registry.strategies.workloads.templates import (
    check_match,
    check_same,
)
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.pod_specs import check_template, default_pod_spec
from decube.parts.orchestrator.validation.selectors import check_selector
from decube.parts.orchestrator.validation.values import check_not_negative

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_LIMITLESS: Final = 2**31 - 1
_NAME_LABELS: Final = ("job-name", "batch.kubernetes.io/job-name")
_UID_LABELS: Final = ("controller-uid", "batch.kubernetes.io/controller-uid")
_NUMBERS: Final = (
    "parallelism",
    "completions",
    "activeDeadlineSeconds",
    "backoffLimit",
    "ttlSecondsAfterFinished",
    "backoffLimitPerIndex",
    "maxFailedIndexes",
)
_MODES: Final = ("NonIndexed", "Indexed")
_PARALLELISM_MAX: Final = 100_000
_REPLACEMENTS: Final = frozenset({"Failed", "TerminatingOrFailed"})
_RESTARTS: Final = ("OnFailure", "Never")
_IMMUTABLE: Final = ("selector", "completionMode", "podFailurePolicy", "backoffLimitPerIndex")
_IMMUTABLE_TOO: Final = ("managedBy", "successPolicy")
# What a suspended Job can change in its template, so that others decide where it runs.
_PLACING: Final = ("nodeSelector", "tolerations", "schedulingGates", "affinity")


class Jobs(Described):
    """Pods that run until they succeed."""

    orphans_by_default = True

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_job_spec(item["spec"])
        if "selector" in item["spec"]:
            _copy_labels(item)

    def prepare_for_create(self, item: Object) -> None:
        """Select the pods by the id of the Job, unless a user chose a selector."""
        super().prepare_for_create(item)
        spec, metadata = item["spec"], item["metadata"]
        if spec["manualSelector"]:
            return
        labels = spec["template"]["metadata"].setdefault("labels", {})
        for names, value in ((_NAME_LABELS, metadata["name"]), (_UID_LABELS, metadata["uid"])):
            for name in names:
                labels.setdefault(name, value)
        selected = spec.setdefault("selector", {}).setdefault("matchLabels", {})
        selected.setdefault(_UID_LABELS[1], metadata["uid"])
        _copy_labels(item)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check that the generated labels were not replaced."""
        spec, metadata = item["spec"], item["metadata"]
        if not spec["manualSelector"]:
            labels = spec["template"]["metadata"]["labels"]
            for names, value in ((_NAME_LABELS, metadata["name"]), (_UID_LABELS, metadata["uid"])):
                for name in names:
                    if labels[name] != value:
                        field, shown = (
                            f"spec.template.metadata.labels[{name}]",
                            sorted(labels.items()),
                        )
                        causes.invalid(field, dict(shown), f"must be '{value}'")
            own = {**dict.fromkeys(_NAME_LABELS, metadata["name"])}
            own |= dict.fromkeys(_UID_LABELS, metadata["uid"])
            if not read_selector(spec["selector"]).matches(own):
                causes.invalid("spec.selector", spec["selector"], "`selector` not auto-generated")
        self.validate(item, causes)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec, and that the names of the pods will be valid."""
        spec, name = item["spec"], item["metadata"].get("name", "")
        check_job_spec(spec, "spec", causes)
        if spec.get("selector") is None:
            causes.required("spec.selector")
        else:
            check_selector(spec["selector"], "spec.selector", causes)
        check_match(spec, causes)
        if spec["completionMode"] == "Indexed" and spec.get("completions"):
            longest = f"{name}-{spec['completions'] - 1}"
            if formats.dns_label(longest):
                text = f"will not able to create pod with invalid DNS label: {longest}"
                causes.invalid("metadata.name", name, text)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check fields that cannot change."""
        spec, old = item["spec"], before["spec"]
        if spec.get("completions") != old.get("completions"):
            if spec["completionMode"] != "Indexed":
                causes.invalid("spec.completions", spec.get("completions"), IMMUTABLE)
            elif spec.get("completions") not in (None, spec["parallelism"]):
                text = "can only be modified in tandem with spec.parallelism"
                causes.invalid("spec.completions", spec["completions"], text)
        check_same(spec, old, _IMMUTABLE[:1], causes)
        if spec["template"] != _allowed_template(item, before):
            causes.invalid("spec.template", spec["template"], IMMUTABLE)
        check_same(spec, old, (*_IMMUTABLE[1:], *_IMMUTABLE_TOO), causes)


def default_job_spec(spec: Object) -> None:
    """Set the defaults of a Job's spec, also of one in a template."""
    if "completions" not in spec and "parallelism" not in spec:
        spec["completions"] = 1
    spec.setdefault("parallelism", 1)
    spec.setdefault("backoffLimit", _LIMITLESS if "backoffLimitPerIndex" in spec else 6)
    spec.setdefault("completionMode", "NonIndexed")
    spec.setdefault("suspend", False)
    policy = spec.get("podFailurePolicy")
    spec.setdefault("podReplacementPolicy", "Failed" if policy else "TerminatingOrFailed")
    spec.setdefault("manualSelector", False)
    for rule in (policy or {}).get("rules") or ():
        for pattern in rule.get("onPodConditions", ()):
            if not pattern.get("status"):
                pattern["status"] = "True"
    default_pod_spec(spec["template"]["spec"])


def check_job_spec(spec: Object, at: str, causes: FieldErrors) -> None:
    """Check a Job's spec, also one in a template."""
    check_not_negative(spec, _NUMBERS, at, causes)
    if "maxFailedIndexes" in spec and "backoffLimitPerIndex" not in spec:
        causes.required(f"{at}.backoffLimitPerIndex", "when maxFailedIndexes is specified")
    if spec["completionMode"] not in _MODES:
        causes.unsupported(f"{at}.completionMode", spec["completionMode"], _MODES)
    elif spec["completionMode"] == "Indexed":
        _check_indexed(spec, at, causes)
    else:
        for name in ("backoffLimitPerIndex", "maxFailedIndexes"):
            if name in spec:
                causes.invalid(f"{at}.{name}", spec[name], "requires indexed completion mode")
    if policy := spec.get("podFailurePolicy"):
        check_failure_policy(spec, policy, f"{at}.podFailurePolicy", causes)
    if policy := spec.get("successPolicy"):
        check_success_policy(spec, policy, f"{at}.successPolicy", causes)
    replacement = spec["podReplacementPolicy"]
    allowed = frozenset({"Failed"}) if "podFailurePolicy" in spec else _REPLACEMENTS
    if replacement not in allowed:
        causes.unsupported(f"{at}.podReplacementPolicy", replacement, allowed)
    check_template(spec["template"], f"{at}.template", causes)
    _check_restarts(spec, f"{at}.template.spec.restartPolicy", causes)


def _check_indexed(spec: Object, at: str, causes: FieldErrors) -> None:
    completions, most = spec.get("completions"), spec.get("maxFailedIndexes")
    if completions is None:
        causes.required(f"{at}.completions", "when completion mode is Indexed")
    if spec["parallelism"] > _PARALLELISM_MAX:
        text = f"must be less than or equal to {_PARALLELISM_MAX} when completion mode is Indexed"
        causes.invalid(f"{at}.parallelism", spec["parallelism"], text)
    if most is not None and completions is not None and most > completions:
        text = "must be less than or equal to completions"
        causes.invalid(f"{at}.maxFailedIndexes", most, text)


def _check_restarts(spec: Object, field: str, causes: FieldErrors) -> None:
    policy = spec["template"]["spec"]["restartPolicy"]
    if policy == "Always":
        causes.required(field, 'valid values: "OnFailure", "Never"')
    elif policy not in _RESTARTS:
        causes.unsupported(field, policy, _RESTARTS)
    elif "podFailurePolicy" in spec and policy != "Never":
        text = 'only "Never" is supported when podFailurePolicy is specified'
        causes.invalid(field, policy, text)


def _copy_labels(item: Object) -> None:
    """Give a Job the labels of its template, unless it has others."""
    labels = item["spec"]["template"]["metadata"].get("labels")
    if labels and not item["metadata"].get("labels"):
        item["metadata"]["labels"] = dict(labels)


def _allowed_template(item: Object, before: Object) -> Any:  # noqa: ANN401
    """Return the template that a Job must keep. One that is suspended can run elsewhere."""
    new, old = item["spec"]["template"], before["spec"]["template"]
    is_idle = not before.get("status", {}).get("active") and not before["status"].get("startTime")
    if not before["spec"].get("suspend") or not is_idle:
        return old
    allowed = copy.deepcopy(old)
    for name in ("labels", "annotations"):
        _copy(new["metadata"], allowed["metadata"], name)
    for name in _PLACING:
        _copy(new["spec"], allowed["spec"], name)
    for title in ("containers", "initContainers"):
        pairs = zip(new["spec"].get(title, ()), allowed["spec"].get(title, ()), strict=False)
        for container, kept in pairs:
            _copy(container, kept, "resources")
    return allowed


def _copy(source: Object, target: Object, name: str) -> None:
    if name in source:
        target[name] = source[name]
    else:
        target.pop(name, None)
