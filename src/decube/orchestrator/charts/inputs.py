"""Collects the inputs of a release from a HelmChart, its HelmChartConfig and their Secrets."""

from __future__ import annotations

import base64
import hmac
import json
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.kit.documents.yaml_reader import parse_documents
from decube.kube.errors import ignore_status
from decube.kube.kinds import CONFIG_MAPS, SECRETS
from decube.orchestrator.charts.failure import ChartFailure

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.metadata import Object
    from decube.registry.service import Registry

_MASKED_LENGTH_MIN: Final = 6
"""Shorter values, such as `true`, occur in messages by chance."""
_OVERRIDDEN_BY_CONFIG: Final = ("failurePolicy", "forceConflicts", "serverSide")
_NOT_OF_THE_RELEASE: Final = ("values", "valuesContent", "valuesSecrets", "failurePolicy")


@dataclass
class ChartInputs:
    """All that a release is made from. Later `values` override earlier ones."""

    spec: Object
    values: list[bytes] = field(default_factory=list)
    tracked_values: list[bytes] = field(default_factory=list)
    """Those whose changes cause an upgrade."""
    secret_values: list[bytes] = field(default_factory=list)
    login: bytes = b""
    """`USERNAME:PASSWORD` of the repository."""
    docker_config: bytes = b""
    ca_pem: str = ""

    def digest(self, secret: str) -> str:
        """Identify the inputs. The hash has a key, so that its readers cannot guess passwords."""
        spec = {name: value for name, value in self.spec.items() if name not in _NOT_OF_THE_RELEASE}
        text = json.dumps([spec, [values.hex() for values in self.tracked_values]], sort_keys=True)
        return hmac.digest(secret.encode(), b"chart inputs " + text.encode(), "sha256").hex()[:32]


def mask(message: str, documents: Iterable[bytes]) -> str:
    """Hide the values of YAML documents in a message. Blocks."""
    found: set[str] = set()
    for values in documents:
        text = values.decode(errors="replace")
        found.update(map(str.strip, text.splitlines()))
        with suppress(ValueError, RecursionError):
            found.update(_strings_in(parse_documents(text, repeated=[], is_request=True)))
    for value in sorted(found, key=len, reverse=True):
        if len(value) >= _MASKED_LENGTH_MIN:
            for form in (value, base64.b64encode(value.encode()).decode()):
                message = message.replace(form, "***")
    return message


def _strings_in(value: object) -> Iterator[str]:
    if isinstance(value, dict | list):
        for child in value.values() if isinstance(value, dict) else value:
            yield from _strings_in(child)
    else:
        yield str(value)


async def read_inputs(registry: Registry, chart: Object, config: Object) -> ChartInputs:
    """Read what the specs of a chart and of its `config` name. Raises `ChartFailure`."""
    namespace, spec = chart["metadata"]["namespace"], chart["spec"]
    overrides = {name: config[name] for name in _OVERRIDDEN_BY_CONFIG if name in config}
    inputs = ChartInputs(spec | overrides)
    for source in (spec, config):
        plain = [source["valuesContent"].encode()] if source.get("valuesContent") else []
        if source.get("values"):
            plain.append(json.dumps(source["values"], sort_keys=True, ensure_ascii=False).encode())
        inputs.values += plain
        inputs.tracked_values += plain
        for reference in source.get("valuesSecrets", ()):
            is_tracked = not reference.get("ignoreUpdates")
            name, keys = reference["name"], reference.get("keys", [])
            found = await _read_secret(registry, namespace, name, keys, is_required=is_tracked)
            inputs.values += found
            inputs.secret_values += found
            inputs.tracked_values += found if is_tracked else []
    if reference := spec.get("authSecret"):
        login = await _read_secret(registry, namespace, reference["name"], ["username", "password"])
        inputs.login = b":".join(login)
    if reference := spec.get("dockerRegistrySecret"):
        keys = [".dockerconfigjson"]
        (inputs.docker_config,) = await _read_secret(registry, namespace, reference["name"], keys)
    inputs.ca_pem = await _read_cas(registry, namespace, spec)
    return inputs


async def _read_secret(
    registry: Registry, namespace: str, name: str, keys: list[str], *, is_required: bool = True
) -> list[bytes]:
    """Return the values of `keys`, or else all. Without a required one, defaults would apply."""
    data = None
    with ignore_status("NotFound"):
        data = (await registry.get(SECRETS, namespace, name)).get("data") or {}
    if is_required and data is None:
        raise ChartFailure("InputMissing", f"the Secret {namespace}/{name} does not exist")
    data = data or {}
    if is_required and (missing := [key for key in keys if key not in data]):
        raise ChartFailure("InputMissing", f"the Secret {namespace}/{name} has no key {missing[0]}")
    return [base64.b64decode(data[key]) for key in keys or sorted(data) if key in data]


async def _read_cas(registry: Registry, namespace: str, spec: Object) -> str:
    own: str = spec.get("repoCA", "")
    if "repoCAConfigMap" not in spec:
        return own
    name = spec["repoCAConfigMap"]["name"]
    with ignore_status("NotFound"):
        data = (await registry.get(CONFIG_MAPS, namespace, name)).get("data") or {}
        return "\n".join([own, *data.values()])
    raise ChartFailure("InputMissing", f"the ConfigMap {namespace}/{name} does not exist")
