"""Keeps the values of variables in Secrets, where a viewer cannot read them."""

from __future__ import annotations

import hmac
import json
from base64 import b64encode
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.applications.compose.labels import key_of_label
from decube.applications.names import SALT_ANNOTATION, labels_of, new_object
from decube.kube.docker.hidden_commands import VARIABLE_PREFIX, hidden_command

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.applications.compose.inputs import Inputs
    from decube.client.kubernetes.resource import Object

BACKUP_HOOKS: Final = ("backups.decube.io/before", "backups.decube.io/after")
_HOOKS: Final = {"post_start": "postStart", "pre_stop": "preStop"}


def hashed_secret(
    name: str, labels: dict[str, str], contents: Mapping[str, bytes], salt: str
) -> Object:
    """Return an immutable Secret whose name ends with the salted hash of its content.

    Pods show the name, so a hash without a salt would let their readers test guesses. Without one,
    the Secret is therefore an ordinary one.
    """
    data = {key: b64encode(content).decode() for key, content in contents.items()}
    if not salt:
        return new_object("Secret", name, labels, data=data)
    digest = hmac.digest(salt.encode(), json.dumps([name, data], sort_keys=True).encode(), "sha256")
    secret = new_object("Secret", f"{name}-{digest.hex()[:10]}", labels, immutable=True, data=data)
    secret["metadata"]["annotations"] = {SALT_ANNOTATION: salt}
    return secret


class HiddenValues:
    """Moves texts of a container into a Secret, and gives it variables that refer to them."""

    def __init__(self, container: Object) -> None:
        self._container = container
        self._texts: dict[str, str] = {}

    def add_variable(self, name: str, text: str) -> None:
        """Add a variable whose name cannot be a key of a Secret."""
        self._texts[name] = text

    def hide_commands(self, keys: Collection[str]) -> None:
        """Hide the commands of these keys of Compose. A value can span words, so all are hidden."""
        container = self._container
        if "entrypoint" in keys or "command" in keys:
            # Without an entrypoint, `command` of Compose is `command` of Kubernetes.
            self.hide_words("command")
            self.hide_words("args")
        if "healthcheck" in keys and (action := container.get("readinessProbe", {}).get("exec")):
            action["command"] = hidden_command([self._add(_plain(w)) for w in action["command"]])
        for key, field in _HOOKS.items():
            action = container.get("lifecycle", {}).get(field, {}).get("exec")
            if key in keys and action and action["command"]:
                action["command"] = hidden_command(list(map(self._add, action["command"])))

    def hide_backup_hooks(self, annotations: dict[str, str], keys: Collection[str]) -> None:
        """Hide the hooks among a pod's annotations whose `key_of_label` is one of the keys."""
        for name in BACKUP_HOOKS:
            if key_of_label(name) in keys and (text := annotations.get(name, "").strip()):
                command = hidden_command(list(map(self._add, _words_of_hook(text))))
                annotations[name] = json.dumps(command)

    def hide_words(self, field: str) -> None:
        """Hide `command` or `args`, in which Kubernetes fills in variables."""
        if words := self._container.get(field):
            self._container[field] = [f"$({self._add(_plain(word))})" for word in words]

    def create_secrets(self, name: str, labels: dict[str, str], salt: str) -> list[Object]:
        """Return the Secret, if anything is hidden, and add the variables to the container."""
        if not self._texts:
            return []
        data = {f"value-{index}": text.encode() for index, text in enumerate(self._texts.values())}
        secret = hashed_secret(f"{name}-values", labels, data, salt)
        for variable, key in zip(self._texts, data, strict=True):
            source = {"secretKeyRef": {"name": secret["metadata"]["name"], "key": key}}
            self._container.setdefault("env", []).append({"name": variable, "valueFrom": source})
        return [secret]

    def _add(self, text: str) -> str:
        number = len(self._container.get("env", ())) + len(self._texts)
        self._texts[name := f"{VARIABLE_PREFIX}{number}"] = text
        return name


def _words_of_hook(text: str) -> list[str]:
    """Return the command that a backup runs for a JSON array or a script."""
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(text, type=list[str])
    return ["sh", "-ec", text]


def _plain(word: str) -> str:
    """Reverse `literal`."""
    return word.replace("$$", "$")


def translate_variables(inputs: Inputs) -> list[Object]:
    """Return the Secret in which a revision keeps its variables. Printed objects need none."""
    project = inputs.project
    values = project.variables.values() if project.variables else {}
    if not values or not inputs.salt:
        return []
    data = {"variables": json.dumps(values, ensure_ascii=False, sort_keys=True).encode()}
    return [hashed_secret(f"{project.name}.variables", labels_of(project.name), data, inputs.salt)]
