"""Keeps the variables of an application in its Secret `NAME.variables`.

That Secret lacks the application's label, so it outlasts `apps remove`, like the volumes that its
passwords open. Each revision has an immutable copy of the values, which fills in for what the
Secret has lost: only `unset` takes a value away.
"""

from __future__ import annotations

import secrets
from base64 import b64decode, b64encode
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.applications.names import (
    APPLICATION_LABEL,
    RESOURCES,
    SERVICE_LABEL,
    WORKLOAD_KINDS,
    new_object,
)
from decube.applications.revisions import last_deployed, read_revisions
from decube.applications.variables.types import (
    COUNT_MAX,
    ChangedVariables,
    RunningService,
    StoredVariables,
    Variable,
    check_variables,
)
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    Corrupt,
    DecubeError,
    Invalid,
    NotFound,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from decube.applications.revisions import Revision
    from decube.applications.variables.types import VariableChanges
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_LABEL: Final = "decube.io/variables-of"
_SECRETS: Final = RESOURCES["Secret"]
_PASSWORD_BYTES: Final = 16
_ATTEMPTS_MAX: Final = 10


class _Content(msgspec.Struct):
    variables: dict[str, Variable] = {}
    is_deployed: bool = False
    """Whether a deployment has stored what it used. Those of earlier releases did not."""


class _Change(NamedTuple):
    names: ChangedVariables
    earlier: _Content | None
    """None if there was no Secret."""
    version: str
    """That of the Secret after the write, or "" if none was needed."""


class VariableService:
    """The requests of authorized users, who need no right to Secrets. Raises `DecubeError`."""

    def __init__(self, kubeconfig: Path) -> None:
        self._kubeconfig = kubeconfig

    async def read(self, namespace: str, name: str, user: str, number: int) -> StoredVariables:
        """Return the variables, beside those of a revision; 0 means the running one."""
        with connect(self._kubeconfig) as api:
            own = _ApplicationSecrets(api, namespace, name)
            content, version = await own.read_content()
            revision = await own.find_revision(number)
            deployed = await own.read_deployed(revision)
            services = {} if content.is_deployed else await own.read_services(revision)
        variables = _with_deployed(content, {} if number else deployed)
        return StoredVariables(variables, deployed, services, user, version)

    async def find_differences(self, namespace: str, name: str, number: int) -> list[str]:
        """Return the names whose stored values are not those of a revision that has any."""
        try:
            stored = await self.read(namespace, name, "", number)
        except Conflict, Corrupt:  # The next deployment reports that, and a rollback must work.
            return []
        values, deployed = stored.values(), stored.deployed
        names = values.keys() | deployed.keys() if deployed else ()
        return sorted(key for key in names if values.get(key) != deployed.get(key))

    async def change(
        self, namespace: str, name: str, user: str, changes: VariableChanges
    ) -> ChangedVariables:
        """Store changes. Those of `decube apps env` are repeated after another's write."""
        with connect(self._kubeconfig) as api:
            return (await _change(_ApplicationSecrets(api, namespace, name), user, changes)).names

    @asynccontextmanager
    async def changing(
        self, namespace: str, name: str, user: str, changes: VariableChanges | None
    ) -> AsyncIterator[None]:
        """Store the changes of a deployment, and take them back if the block rejects it."""
        with connect(self._kubeconfig) as api:
            own = _ApplicationSecrets(api, namespace, name)
            change = None if changes is None else await _change(own, user, changes)
            try:
                yield
            except Unavailable:
                raise  # The deployment may have started.
            except DecubeError:
                if change and change.version:
                    with suppress(Conflict, NotFound):  # A later change stays.
                        await own.restore_content(change.earlier, change.version)
                raise


async def _change(own: _ApplicationSecrets, user: str, changes: VariableChanges) -> _Change:
    for _ in range(_ATTEMPTS_MAX):
        content, version = await own.read_content()
        if changes.loaded_version not in (None, version):
            break
        old = _with_deployed(content, await own.read_deployed(await own.find_revision(0)))
        is_deployed = content.is_deployed or changes.loaded_version is not None
        new = _Content(_apply(old, changes, user, is_known=is_deployed), is_deployed)
        with suppress(AlreadyExists, Conflict):
            written = await own.write_content(new, version) if new != content else ""
            names = _compare(old, new.variables, [*changes.variables, *changes.generate])
            return _Change(names, content if version else None, written)
    raise Conflict(f"the variables of {own.name} have changed meanwhile: try again")


def _with_deployed(content: _Content, deployed: dict[str, str]) -> dict[str, Variable]:
    return {name: Variable(value, "file") for name, value in deployed.items()} | content.variables


def _apply(
    old: dict[str, Variable], changes: VariableChanges, user: str, *, is_known: bool
) -> dict[str, Variable]:
    """Return the new variables. Unless all `is_known`, any name may have a value that runs."""
    new = dict(old)
    for name, variable in changes.variables.items():
        if variable.value is None and name not in old and is_known:
            raise NotFound(f"there is no variable {name}")
        new[name] = replace(variable, user=user)
    for name in changes.generate:
        if name in changes.variables:
            raise Invalid(f"give {name} a value, or generate one, but not both")
        if name not in old or not old[name].value:
            # Hexadecimal digits need no quotes in a URL, a shell or SQL.
            new[name] = Variable(secrets.token_hex(_PASSWORD_BYTES), "set", user)
    check_variables(new)
    removed = [name for name, variable in new.items() if variable.value is None]
    return {name: new[name] for name in new if name not in removed[:-COUNT_MAX]}


def _compare(
    old: dict[str, Variable], new: dict[str, Variable], names: list[str]
) -> ChangedVariables:
    same = {name for name in old.keys() & new.keys() if old[name].value == new[name].value}
    return ChangedVariables(sorted(set(names) - same), sorted(set(names) & same))


class _ApplicationSecrets:
    """Reads only Secrets with an application's labels, since users write the revisions."""

    def __init__(self, api: KubernetesClient, namespace: str, name: str) -> None:
        self._api, self._namespace, self.name = api, namespace, name
        self._secret_name = f"{name}.variables"

    async def read_content(self) -> tuple[_Content, str]:
        if (secret := await self._get(self._secret_name)) is None:
            return _Content(), ""
        if (secret["metadata"].get("labels") or {}).get(_LABEL) != self.name:
            raise Conflict(f"the Secret {self._secret_name} does not belong to {self.name}")
        return self._decode(secret, _Content), secret["metadata"]["resourceVersion"]

    async def write_content(self, content: _Content, version: str) -> str:
        data = {"variables": b64encode(msgspec.json.encode(content)).decode()}
        secret = new_object("Secret", self._secret_name, {_LABEL: self.name}, data=data)
        if version:
            secret["metadata"]["resourceVersion"] = version
            stored = await self._api.update(_SECRETS, self._namespace, self._secret_name, secret)
        else:
            stored = await self._api.create(_SECRETS, self._namespace, secret)
        return str(stored["metadata"]["resourceVersion"])

    async def restore_content(self, earlier: _Content | None, version: str) -> None:
        if earlier is None:
            options = {"preconditions": {"resourceVersion": version}}
            await self._api.delete(_SECRETS, self._namespace, self._secret_name, options)
        else:
            await self.write_content(earlier, version)

    async def find_revision(self, number: int) -> Revision | None:
        history = await read_revisions(self._api, self._namespace, self.name)
        if not number:
            return last_deployed(history)
        if found := last_deployed([revision for revision in history if revision.number == number]):
            return found
        raise NotFound(f"{self.name} has no revision {number} that has worked")

    async def read_deployed(self, revision: Revision | None) -> dict[str, str]:
        copies = await self._read_secrets(revision, f"{self._secret_name}-")
        return self._decode(copies[0], dict[str, str]) if copies else {}

    async def read_services(self, revision: Revision | None) -> dict[str, RunningService]:
        stored, services = await self._read_secrets(revision, ""), {}
        objects = revision.objects if revision else []
        for workload in (obj for obj in objects if obj["kind"] in WORKLOAD_KINDS):
            service = workload["metadata"]["labels"][SERVICE_LABEL]
            plain = workload["spec"]["template"]["spec"]["containers"][0].get("env", ())
            environment = {entry["name"]: entry["value"] for entry in plain if "value" in entry}
            own = [o for o in objects if o["metadata"]["labels"].get(SERVICE_LABEL) == service]
            texts = list(_texts_of(own))
            for secret in stored:
                if secret["metadata"]["labels"].get(SERVICE_LABEL) == service:
                    data = secret.get("data") or {}
                    values = {key: b64decode(data[key]).decode(errors="replace") for key in data}
                    texts += values.values()
                    if secret["metadata"]["name"].startswith(f"{service}-env"):
                        environment |= values
            services[service] = RunningService(environment, "\n".join(texts))
        return services

    async def _read_secrets(self, revision: Revision | None, prefix: str) -> list[Object]:
        found = []
        for obj in revision.objects if revision else ():
            if obj["kind"] == "Secret" and obj["metadata"]["name"].startswith(prefix):
                secret = await self._get(obj["metadata"]["name"])
                labels = (secret["metadata"].get("labels") or {}) if secret else {}
                if secret and labels.get(APPLICATION_LABEL) == self.name:
                    found.append(secret)
        return found

    async def _get(self, name: str) -> Object | None:
        with suppress(NotFound):
            return await self._api.get(_SECRETS, self._namespace, name)
        return None

    def _decode[T](self, secret: Object, content_type: type[T]) -> T:
        try:
            return msgspec.json.decode(b64decode(secret["data"]["variables"]), type=content_type)
        except KeyError, ValueError:
            name = secret["metadata"]["name"]
            raise Corrupt(
                f"the Secret {name} is damaged: restore it from a backup, or run "
                f"`decube delete secret {name} -n {self._namespace}`"
            ) from None


def _texts_of(value: object) -> Iterator[str]:
    if isinstance(value, dict | list):
        for child in value.values() if isinstance(value, dict) else value:
            yield from _texts_of(child)
    else:
        yield str(value)
