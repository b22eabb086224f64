"""Starts an executor, bypassing the argument parser where possible.

`decube executor start` usually gets only options with a single value, which this module parses
itself. The full parser handles everything else, such as help and usage errors, in a child process:
a long-running executor would keep its memory.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.cli.parsing.paths import parse_path
from decube.client.tls import ClientTls
from decube.kit.durations import parse_duration
from decube.kit.errors import Denied, Invalid, Unavailable
from decube.kit.imports import import_structlog
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from decube.jobs.executor.options import ExecutorOptions

OPTION_VARIABLES: Final = {
    "server": "DECUBE_ADDRESS",
    "cacert": "DECUBE_CACERT",
    "cert": "DECUBE_CERT",
    "key_file": "DECUBE_KEY",
}
_TLS: Final = ("cacert", "cert", "key_file")
_CLUSTER: Final = {"kubeconfig", "context", "namespace", "service_account", "annotations"}
_SERVER_HINT: Final = (
    "give --server: `sudo decube access tokens create --executor NAME` on a server prints the "
    "whole command; `decube doctor` checks this machine"
)


def _parse_label(text: str) -> dict[str, str]:
    key, equals, value = text.partition("=")
    if not equals:
        raise ValueError("a label is KEY=VALUE")
    return {key: value}


def _choice_parser(*choices: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if text not in choices:
            raise ValueError(f"it is not one of {choices}")
        return text

    return parse


_OPTIONS: Final[Mapping[str, tuple[str, Callable[[str], Any]]]] = {
    "--server": ("server", str),
    "--address": ("server", str),
    "--cacert": ("cacert", parse_path),
    "--ca-fingerprint": ("ca_fingerprint", str),
    "--cert": ("cert", parse_path),
    "--key": ("key_file", parse_path),
    "--token": ("token", str),
    "--token-file": ("token_file", parse_path),
    "--timeout": ("timeout_s", lambda text: parse_duration(text).seconds),
    "--name": ("name", str),
    "--label": ("labels", _parse_label),
    "--capacity": ("capacity", int),
    "--runtime": ("runtime", _choice_parser("process", "container", "kubernetes", "simulated")),
    "--containerd": ("containerd", parse_path),
    "--registries": ("registries", parse_path),
    "--network": ("network", _choice_parser("pod", "host")),
    "--count": ("count", int),
    "--user": ("user", str),
    "--isolation": ("isolation", _choice_parser("job", "namespace", "none")),
    "--data-dir": ("data_dir", parse_path),
    "--grace": ("grace_s", lambda text: parse_duration(text).seconds),
    "--config": ("config", parse_path),
}
"""Maps each flag to its field and the parser of its value."""


def parse_simple_options(arguments: Sequence[str]) -> dict[str, Any] | None:
    """Parse arguments that are all `--option value`; return None if the full parser is needed."""
    flags: dict[str, Any] = {
        field: parse_path(value) if field in _TLS else value
        for field, variable in OPTION_VARIABLES.items()
        if (value := os.environ.get(variable))
    }
    remaining = list(arguments)
    while remaining:
        option, equals, value = remaining.pop(0).partition("=")
        if option not in _OPTIONS or not (equals or remaining):
            return None
        field, parse = _OPTIONS[option]
        try:
            parsed = parse(value if equals else remaining.pop(0))
        except ValueError:
            return None
        flags[field] = flags.get(field, {}) | parsed if field == "labels" else parsed
    return flags


def build_executor_options(flags: Mapping[str, Any]) -> ExecutorOptions:
    """Build the executor's options from flags and from Octavius' file. Raises `Invalid`."""
    from decube.cli.executor.octavius_file import DEFAULT_OCTAVIUS_FILE, read_octavius_file
    from decube.cli.server_selection import select_local_server
    from decube.client.tokens import is_token_given
    from decube.jobs.executor.options import ClusterOptions, ExecutorOptions

    given = {field: value for field, value in flags.items() if value not in (None, "", {})}
    file = given.pop("config", DEFAULT_OCTAVIUS_FILE if DEFAULT_OCTAVIUS_FILE.exists() else None)
    has_cluster_flags = bool(_CLUSTER & given.keys())
    if file is not None:
        given = read_octavius_file(file, os.environ) | given
    if has_cluster_flags and given.get("runtime") != "kubernetes":
        raise Invalid("options of a cluster are only for --runtime kubernetes", field="runtime")
    cluster = {field: given.pop(field) for field in _CLUSTER & given.keys()}
    if not cluster.get("kubeconfig"):
        cluster["kubeconfig"] = _default_kubeconfig()
    tls = ClientTls(**{field: given.pop(field, None) for field in _TLS})
    if not given.keys() & {"server", "ca_fingerprint"}:
        has_token = "token" in given or is_token_given(given.get("token_file"))
        try:
            given["server"], tls = select_local_server(tls, has_token=has_token)
        except (Denied, Unavailable) as error:
            # Other commands suggest a login, which selects no server for an executor.
            error.details = {"hint": _SERVER_HINT}
            raise
    return ExecutorOptions(tls=tls, cluster=ClusterOptions(**cluster), **given)


def _default_kubeconfig() -> str:
    """Return the kubeconfig that kubectl would use, or "" for in-cluster credentials."""
    default = expand_home(Path("~/.kube/config"))
    return os.environ.get("KUBECONFIG") or (str(default) if default.exists() else "")


def run_executor_until_signal(flags: Mapping[str, Any]) -> int:
    """Run an executor with the given flags until a signal stops it. Raises `DecubeError`."""
    import_structlog()
    from decube.jobs.executor.main import run

    return run(build_executor_options(flags))
