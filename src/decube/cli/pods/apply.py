"""`decube pods apply`: makes pods match a file."""

from collections.abc import Mapping
from typing import Any, Final, Literal

from decube.cli.options import Output, Server
from decube.cli.pods.file import read_pods, validate_pod
from decube.cli.pods.options import NamespaceOption, PodFields, PodFile, merge_options_into_pod
from decube.cli.pods.output import POD, Pod
from decube.cli.terminal.errors import report_error
from decube.cli.terminal.output import print_list
from decube.client.rest import RestClient
from decube.client.routes import PODS
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound

Outcome = Literal["created", "configured", "unchanged"]

_TRIES_MAX: Final = 5
_MAPS: Final = ("labels", "annotations")


def apply(
    *,
    file: PodFile = None,
    scope: NamespaceOption | None = None,
    server: Server = Server(),
    output: Output = "table",
) -> int:
    """Create the pods of a file, or update them to match it.

    Fields, labels and annotations that the file does not have stay as they are.
    `KEY: null` removes a label or an annotation. If a pod in the file has a
    resource_version, only this version is updated, else exit code 5.
    The whole file is checked first. A pod that fails does not stop the others.

    For example:

        decube pods apply -f pods.yaml
        decube pods list -o yaml | sed s/old/new/ | decube pods apply -f -
    """
    if file is None:
        raise Invalid("--file is required", field="file")
    pods = read_pods(file, for_apply=True)
    bodies = []
    for pod in pods:
        with pod.prefix_errors_with_source():
            body = merge_options_into_pod(pod.pod, PodFields(), scope)
            validate_pod(_create_request_body(body))
        bodies.append(body)
    client = server.client()
    codes, applied = [], []
    for pod, body in zip(pods, bodies, strict=True):
        try:
            with pod.prefix_errors_with_source():
                outcome, result = _apply_pod(client, body)
        except (AlreadyExists, Conflict, Invalid) as error:
            codes.append(report_error(error))
            continue
        applied.append({"result": outcome, "pod": result})
        if output in ("table", "name"):
            POD.print_done(result, outcome, output)
    if output in ("json", "yaml"):
        print_list("applied", applied, output)
    return codes[0] if codes else 0


def changed_fields(current: Pod, desired: Mapping[str, Any]) -> Pod:
    """Return the fields of `desired` that differ from the current pod."""
    changed: Pod = {}
    for name, value in desired.items():
        if name in ("name", "namespace", "resource_version"):
            continue
        old = current.get(name) or type(value)()
        result = value
        if name in _MAPS:
            merged = {**old, **value}
            result = {key: text for key, text in merged.items() if text is not None}
        if result != old:
            changed[name] = result
    return changed


def _apply_pod(client: RestClient, body: Pod) -> tuple[Outcome, Pod]:
    path, query = POD.path(body["name"]), {"namespace": body.get("namespace") or "default"}
    version = body.get("resource_version")
    for attempt in range(1, _TRIES_MAX + 1):
        try:
            current = client.call("GET", path, query=query)["pod"]
            changed = changed_fields(current, body)
            if not changed:
                return "unchanged", current
            changed["resource_version"] = version or current["resource_version"]
            return "configured", client.call("PUT", path, query=query, body=changed)["pod"]
        except Conflict:
            if version or attempt == _TRIES_MAX:
                raise
        except NotFound:
            try:
                return "created", client.call("POST", PODS, body=_create_request_body(body))["pod"]
            except AlreadyExists:
                if attempt == _TRIES_MAX:
                    raise
    raise AssertionError


def _create_request_body(body: Pod) -> Pod:
    """Return the body to create: without `resource_version` and null labels or annotations."""
    pod = {name: value for name, value in body.items() if name != "resource_version"}
    for name in _MAPS:
        if name in pod:
            pod[name] = {key: text for key, text in pod[name].items() if text is not None}
    return pod
