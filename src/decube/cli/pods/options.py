"""The options of `decube pods`: pod selection and pod fields."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.pods.output import Pod
from decube.kit.errors import Invalid

PodFile = Annotated[
    Path | None,
    Parameter(
        name=["--file", "-f"],
        allow_leading_hyphen=True,
        help="YAML or JSON with one or more pods; - is standard input.",
    ),
]


def consistency_query(consistency: str) -> dict[str, str]:
    """Return the query parameter for `--consistency`; a strong read needs none."""
    return {"consistency": consistency} if consistency == "local" else {}


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class NamespaceOption:
    """The `--namespace` option of a command for one pod."""

    namespace: Annotated[
        str,
        Parameter(name=["--namespace", "-n"], help="The namespace of the pod."),
        ALLOW_EMPTY,
    ] = "default"


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class PodSelection:
    """Pods of one namespace or of all, selected by label."""

    namespace: Annotated[
        str,
        Parameter(name=["--namespace", "-n"], help="The namespace of the pods."),
        ALLOW_EMPTY,
    ] = "default"
    all_namespaces: Annotated[
        bool,
        Parameter(
            name=["--all-namespaces", "-A"],
            negative=(),
            help="Pods of all namespaces; --namespace then has no effect.",
        ),
    ] = False
    selector: Annotated[
        str,
        Parameter(name=["--selector", "-l"], help="By label: app=web,tier in (a,b),!old."),
        ALLOW_EMPTY,
    ] = ""

    def query(self) -> dict[str, str]:
        """Return the query parameters of a list request."""
        query = {"namespace": "*" if self.all_namespaces else self.namespace}
        return {**query, "label_selector": self.selector} if self.selector else query


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class PodFields:
    """Options that set fields of a pod. Other fields stay as they are."""

    status: Annotated[
        str | None, Parameter(help="The status, for example running."), ALLOW_EMPTY
    ] = None
    node_name: Annotated[str | None, Parameter(help="The node that runs the pod."), ALLOW_EMPTY] = (
        None
    )
    label: Annotated[
        tuple[str, ...],
        Parameter(
            name=["--label", "-L"], negative=(), help="KEY=VALUE sets a label, KEY- removes it."
        ),
    ] = ()
    annotation: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="KEY=VALUE sets an annotation, KEY- removes it."),
    ] = ()

    def changed_fields(self, pod: Pod) -> Pod:
        """Return the fields that these options change in a pod."""
        changed: Pod = {}
        if self.status is not None:
            changed["status"] = self.status
        if self.node_name is not None:
            changed["node_name"] = self.node_name
        for name, edits in (("labels", self.label), ("annotations", self.annotation)):
            if edits:
                changed[name] = _apply_key_value_edits(
                    pod.get(name) or {}, edits, f"--{name.removesuffix('s')}"
                )
        return changed


def merge_options_into_pod(pod: Pod, fields: PodFields, scope: NamespaceOption | None) -> Pod:
    """Return the pod of a file with the fields of options. Raises `Invalid` for a contradiction."""
    changed = fields.changed_fields(pod)
    if scope is not None:
        changed["namespace"] = scope.namespace
    for name, value in changed.items():
        given = pod.get(name)
        if isinstance(value, dict):
            option = f"--{name.removesuffix('s')}"
            for key, text in (given or {}).items():
                if value.get(key) != text:
                    raise _option_conflict_error(f"{name}.{key}", text, option, value.get(key))
        elif given and given != value:
            raise _option_conflict_error(name, given, f"--{name.replace('_', '-')}", value)
    return {**pod, **changed}


def _option_conflict_error(field: str, given: str, option: str, value: str | None) -> Invalid:
    typed = f'{option} "{value}"' if value else option
    return Invalid(
        f'{field} "{given}" in the file does not match {typed}',
        field=field,
        hint=f"change the file, or leave {option} out",
    )


def _apply_key_value_edits(
    current: dict[str, str], edits: Sequence[str], option: str
) -> dict[str, str]:
    result = dict(current)
    for edit in edits:
        key, equals, value = edit.partition("=")
        if equals:
            result[key] = value
        elif edit.endswith("-"):
            result.pop(edit.removesuffix("-"), None)
        else:
            raise Invalid(f'{option} "{edit}" is neither KEY=VALUE nor KEY-', field=option)
    return result
