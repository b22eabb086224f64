"""Reads the sources of settings: the file, the environment and the flags.

Each source returns its raw values by key, with their origin, and the errors that need no types:
unknown names, and sections that are not mappings.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from decube.config.keys import ENVIRONMENT_PREFIX, closest_valid_name, keys, sections
from decube.config.old_names import hint_for_old_name
from decube.config.values import RawValue
from decube.kit.errors import Invalid
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from decube.kit.documents.yaml_parser import DuplicateKey
    from decube.kit.documents.yaml_reader import Scalar

# Variables of client commands, which `decube up` ignores.
CLIENT_VARIABLES: Final = {
    "DECUBE_ADDRESS": "the REST API that client commands call (`--address`)",
    "DECUBE_ALLOWED_UNSAFE_SYSCTLS": "more sysctls for pods (`agent --allowed-unsafe-sysctls`)",
    "DECUBE_BUILDER": "the program that builds images (`--builder`)",
    "DECUBE_CACERT": "the CA that client commands trust (`--cacert`)",
    "DECUBE_CERT": "the certificate of client commands (`--cert`)",
    "DECUBE_CNI": "who provides a node's pod network (`agent --cni`)",
    "DECUBE_CONFIG": "the configuration file of `decube up` and `decube config` (`--config`)",
    "DECUBE_ENDPOINTS": "the etcd endpoints that `decube kv` calls (`--endpoints`)",
    "DECUBE_FIREWALL": "whether a node opens its firewall for pods (`agent --firewall`)",
    "DECUBE_KEY": "the private key of that certificate (`--key`)",
    "DECUBE_MAX_PODS": "the number of pods that a node takes (`agent --max-pods`)",
    "DECUBE_POD_MTU": "the MTU of a node's pods (`agent --pod-mtu`)",
    "DECUBE_SHUTDOWN_GRACE_PERIOD": "time for pods at a shutdown (`agent --shutdown-grace-period`)",
    "DECUBE_SYSTEM_RESERVED": "what a node keeps from its pods (`agent --system-reserved`)",
    "DECUBE_TOKEN": "the token of client commands (`--token-file`)",
    "DECUBE_LEASE_ID": "the lease of a command that `decube leases run` started",
    "DECUBE_FENCING_TOKEN": "the fencing token of that lease",
    "DECUBE_ATTEMPT": "the run and attempt that a job's process belongs to",
    "DECUBE_COMMIT": "the commit of a job from Git",
    "DECUBE_SCRIPTS": "the directory with the scripts of such a job",
    "DECUBE_INPUTS": "the directory with the files that a job gets",
    "DECUBE_OUTPUTS": "the file to which a job writes its `outputs`",
    "DECUBE_RESULTS": "the directory in which a job leaves its `results`",
}
_YAML_TAG: Final = "tag:yaml.org,2002:"
_URL: Final = re.compile(r"(tcp|udp|sctp)://\S+:\d+")
_ADDRESS: Final = re.compile(r"[0-9a-fA-F:.]+")
_LINK: Final = re.compile(r"/[^/\s]+/[^/\s]+")
_NUMBER: Final = re.compile(r"\d+")
_PORT: Final = r"_PORT_\d+_(TCP|UDP|SCTP)"
# Each variable is a prefix, which is the name in capitals, and one of these.
_SERVICE_VARIABLES: Final = (
    (re.compile(r"_SERVICE_HOST"), _ADDRESS),
    (re.compile(r"_SERVICE_PORT(_\w+)?"), _NUMBER),
    (re.compile(rf"_PORT|{_PORT}(_START|_END)?"), _URL),
    (re.compile(rf"{_PORT}_PROTO"), re.compile(r"tcp|udp|sctp")),
    (re.compile(rf"{_PORT}(_PORT|_PORT_START|_PORT_END)"), _NUMBER),
    (re.compile(rf"{_PORT}_ADDR"), _ADDRESS),
)
_LINK_VARIABLES: Final = (
    (re.compile(r"_NAME"), _LINK),
    (re.compile(r"_ENV_\w+"), re.compile(r"(?s).*")),
)


@dataclass(slots=True)
class Source:
    """The raw values of one configuration source, and its errors."""

    given: dict[str, RawValue] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)


def read_file(path: Path) -> Source:
    """Read a YAML file in the shape of the settings, or Octavius' `controller_config.json`.

    Raises `Invalid` if the file cannot be read or is not YAML.
    """
    # A start without a file does not need these.
    from decube.config.octavius import is_octavius_config  # noqa: PLC0415
    from decube.kit.documents.yaml_reader import (  # noqa: PLC0415
        SCALARS,
        YamlError,
        parse_document,
    )

    try:
        text = read_text(path)
    except OSError as error:
        raise Invalid(
            f"cannot read the configuration file {path}: {error.strerror}; "
            "check --config, or omit it to use the defaults",
            field="config",
        ) from error
    except ValueError as error:
        raise Invalid(f"{path}: {error}", field="config") from error
    repeated: list[DuplicateKey] = []
    try:
        root = parse_document(text, SCALARS, repeated=repeated)
    except YamlError as error:
        raise Invalid(f"{path} is not valid YAML: {error}", field="config") from error
    source = Source()
    if isinstance(root, dict) and is_octavius_config(set(root)):
        _read_octavius_config(source, path, root)
    else:
        source.problems += [f"{key.path}: given twice ({path}:{key.line})" for key in repeated]
        _read_section(source, path, "", root, line=1)
    return source


def read_environment(environment: Mapping[str, str]) -> Source:
    """Read the `DECUBE_...` variables. An empty one is unset, unless "" is valid for its key."""
    source = Source()
    by_variable = {key.variable: key for key in keys().values()}
    given = {name: environment[name] for name in environment if name.startswith(ENVIRONMENT_PREFIX)}
    for variable in sorted(given.keys() - _service_link_variables(given) - CLIENT_VARIABLES.keys()):
        key = by_variable.get(variable)
        if key is None:
            hint = _did_you_mean_hint(
                variable, [*by_variable, *CLIENT_VARIABLES], ENVIRONMENT_PREFIX
            )
            source.problems.append(f"{variable}: no such setting{hint}")
        elif given[variable].strip() or key.accepts_empty:
            source.given[key.path] = RawValue(given[variable], variable)
    return source


def read_flags(flags: Iterable[tuple[str, str, str]]) -> Source:
    """Read flags, given as (key, value, flag name)."""
    source = Source()
    for path, raw, flag in flags:
        if path in keys():
            source.given[path] = RawValue(raw, flag)
        else:
            hint = _did_you_mean_hint(path, keys())
            source.problems.append(f"{flag}: no such setting {path}{hint}")
    return source


def _read_section(source: Source, path: Path, prefix: str, section: object, *, line: int) -> None:
    if section is None:
        return
    if not isinstance(section, dict):
        name = prefix.removesuffix(".") or "the file"
        source.problems.append(f"{name}: expected keys with values ({path}:{line})")
        return
    for key, value in section.items():
        full, where = prefix + key, f"{path}:{key.line}"
        if full in sections():
            _read_section(source, path, full + ".", value, line=key.line)
        elif full not in keys():
            hint = _did_you_mean_hint(full, [*keys(), *sections()])
            source.problems.append(f"{full}: no such setting ({where}){hint}")
        elif value is not None:
            try:
                texts = (
                    tuple(map(_scalar_as_string, value))
                    if isinstance(value, list)
                    else _scalar_as_string(value)
                )
                source.given[full] = RawValue(texts, where, in_file=True)
            except ValueError as error:
                source.problems.append(f"{full}: {error} ({where})")


def _read_octavius_config(source: Source, path: Path, root: dict[Scalar, Any]) -> None:
    from decube.config.octavius import translate_settings  # noqa: PLC0415

    try:
        source.given = translate_settings(
            {
                str(key): RawValue(_scalar_as_string(value), f"{path}:{key.line}")
                for key, value in root.items()
            }
        )
    except ValueError as error:
        source.problems.append(f"{path}: {error}")


def _scalar_as_string(value: Scalar | list[Any] | dict[Scalar, Any] | None) -> str:
    """Return a YAML scalar as the string that was typed. Raises `ValueError`."""
    if value is None or isinstance(value, list | dict):
        raise ValueError("expected a text or a number")
    is_standard = value.tag in ("", "!") or value.tag.startswith(_YAML_TAG)
    if not is_standard or value.tag == _YAML_TAG + "binary":
        raise ValueError(f"the YAML tag {value.tag} is not supported")
    return str(value)


def _did_you_mean_hint(wrong: str, valid: Iterable[str], prefix: str = "") -> str:
    if hint := hint_for_old_name(wrong):
        return hint
    # With their common prefix, all names would be similar.
    near = closest_valid_name(
        wrong.removeprefix(prefix), [name.removeprefix(prefix) for name in valid]
    )
    return f"; did you mean {prefix}{near}?" if near else "; `decube config default` lists them all"


def _service_link_variables(environment: Mapping[str, str]) -> frozenset[str]:
    """Return the variables that Kubernetes or Docker injected for a Service or link.

    For one named `decube`, they look like settings: `DECUBE_PORT=tcp://10.0.0.1:8080`. They are
    recognized by name and value, so that a typo like `DECUBE_API_REST_PORT=8080` is still rejected.
    """
    names: set[str] = set()
    for prefix, is_link in _service_prefixes(environment):
        forms = (*_SERVICE_VARIABLES, *_LINK_VARIABLES) if is_link else _SERVICE_VARIABLES
        for name, value in environment.items():
            if name.startswith(prefix) and any(
                name_pattern.fullmatch(name, len(prefix)) and value_pattern.fullmatch(value)
                for name_pattern, value_pattern in forms
            ):
                names.add(name)
    return frozenset(names)


def _service_prefixes(environment: Mapping[str, str]) -> Iterator[tuple[str, bool]]:
    """Return the prefix of each service and link, and whether it may be a link of Docker.

    Only a link has a name, like `/web/decube`, which ends with the prefix. It has no address if its
    container has no port.
    """
    for name, value in environment.items():
        if name.endswith("_SERVICE_HOST"):
            yield name.removesuffix("_SERVICE_HOST"), False
        elif name.endswith("_PORT") and _URL.fullmatch(value):
            yield name.removesuffix("_PORT"), True
        elif name.endswith("_NAME") and _LINK.fullmatch(value):
            prefix = name.removesuffix("_NAME")
            alias = value.rpartition("/")[2]
            if alias.upper().replace("-", "_") == prefix:
                yield prefix, True
