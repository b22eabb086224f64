"""Reads `executor_config.json`, the configuration file of Octavius' executors.

Environment variables with the same names in upper case, such as `CP_HOST`, override it.
"""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from decube.cli.terminal.errors import report
from decube.jobs.executor.options import sanitize_name
from decube.kit.errors import Invalid, system_reason
from decube.kit.logging import parse_go_log_level
from decube.kit.text import read_text

DEFAULT_OCTAVIUS_FILE: Final = Path("executor_config.json")
_MEGABYTE: Final = 1 << 20


def _parse_annotations(text: str) -> dict[str, str]:
    """Parse `job_pod_annotations`, a JSON object that Octavius embeds in a string."""
    annotations = json.loads(text)
    if not isinstance(annotations, dict) or not all(
        isinstance(value, str) for value in annotations.values()
    ):
        raise ValueError("write a JSON object with strings")
    return annotations


_FIELDS: Final[Mapping[str, tuple[str, Callable[[str], Any]]]] = {
    "cp_host": ("server", str),
    "id": ("name", sanitize_name),
    "access_token": ("token", str),
    "conn_time_out": ("timeout_s", float),
    "log_level": ("log_level", parse_go_log_level),
    "log_file_path": ("log_output", str),
    "log_file_max_size_in_mb": ("log_bytes_max", lambda text: int(text) * _MEGABYTE),
    "kube_config": ("runtime", lambda _: "kubernetes"),
    "kube_context": ("context", lambda text: "" if text == "default" else text),
    "default_namespace": ("namespace", str),
    "service_account_name": ("service_account", str),
    "job_pod_annotations": ("annotations", _parse_annotations),
}
"""Maps each Octavius setting to the field of `ExecutorOptions` that it sets, and its parser."""


_KUBERNETES_FIELDS: Final = {"context", "namespace", "service_account", "annotations"}


def read_octavius_file(path: Path, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the executor options that the file sets, and warn about unsupported settings.

    Raises `Invalid`.
    """
    try:
        settings = json.loads(read_text(path))
    except OSError as error:
        raise Invalid(f"cannot read {path}: {system_reason(error)}", field="config") from error
    except ValueError as error:
        raise Invalid(f"{path} is not JSON: {error}", field="config") from error
    if not isinstance(settings, dict):
        raise Invalid(f"{path} is not an object with settings", field="config")
    fields = {}
    for name, (field, parse) in _FIELDS.items():
        value = environment.get(name.upper()) or settings.pop(name, None)
        settings.pop(name, None)
        if value in (None, ""):
            continue
        try:
            fields[field] = parse(str(value))
        except ValueError as error:
            raise Invalid(f"{path}: {name} is wrong: {error}", field=name) from error
    if _KUBERNETES_FIELDS & fields.keys():
        # In a pod, Octavius needs no kube_config.
        fields["runtime"] = "kubernetes"
    if settings:
        report(f"these settings in {path} have no meaning here: {', '.join(sorted(settings))}")
    return fields
