"""Lets an empty argument, as from an unset shell variable, select the default, with a warning.

Scripts for earlier releases rely on that. It stays a usage error where the default would destroy
data or grant access, as for `delete --address ""` and `access tokens create --expires ""`, and for
all arguments that are not listed here.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cyclopts import App, Argument, ArgumentCollection, Token

from decube.cli.terminal.errors import report_empty_argument

_TARGET_OPTIONS: Final = frozenset(
    {"--address", "--endpoints", "--kubeconfig", "--config", "--data-dir"}
    | {"--cacert", "--cert", "--key", "--token-file"}
)
"""Options that select what a command acts on, and as whom."""
_DANGEROUS_WORDS: Final = frozenset(
    {"delete", "del", "remove", "revoke", "cancel", "compact", "drain", "disable", "release"}
    | {"restore", "reset", "replace", "repair", "recreate", "uninstall", "retire"}
    | {"grant", "init", "off", "recover", "teams", "install", "join", "keyring", "reboot"}
)
"""Commands with one of these words in their name would destroy or grant at the default target."""
_HARMLESS_COMMANDS: Final = frozenset({"kv lease grant"})
_BY_COMMAND: Final = {
    "access can-i": ("VERB", "RESOURCE", "NAME", "--as", "--as-group"),
    "access get": ("NAME",),
    "access grant": ("--user", "--group"),
    "access revoke": ("--user", "--group"),
    "access tokens create": ("USER", "--executor", "--service", "--group"),
    "access tokens revoke": ("--user",),
    "access who-can": ("NAME",),
    "agent": ("--containerd", "--cni-dir", "--kubelet-dir", "--log-dir", "--static-pods"),
    "agent check": ("--containerd",),
    "agent import": ("--containerd", "--name"),
    "certs init": ("--name",),
    "certs issue": ("--host", "--group"),
    "cluster certs generate": ("--alt-names",),
    "cluster completion": ("FILE",),
    "cluster switchover": ("MEMBER",),
    "events": ("--for",),
    "executor register": ("--server",),
    "executor start": ("--server",),
    "jobs describe": ("NAME", "--job-name"),
    "jobs schedule create": ("--cron", "--at", "--time-zone", "--catch-up"),
    "jobs template": ("FILE",),
    "kv put": ("--lease",),
    "leases create": ("--name", "--ttl"),
    "leases renew": ("--ttl",),
    "leases run": ("--ttl",),
    "nodes token create": ("--server", "--ttl"),
    "pods create": ("NAME",),
    "pods update": ("--resource-version",),
    "run": ("--name",),
    "simulate cluster": ("--cpu", "--memory"),
    "simulate nodes": ("--name",),
    "simulate runtime": ("--cni-dir", "--faults", "--images", "--socket"),
    "snapshots download": ("FILE",),
}
_DATA_FILES: Final = {
    "agent": ("kubeconfig", "pods", "storage"),
    "executor": ("instance",),
    "cluster": ("manager/manager.sock", "cluster/manager/manager.sock"),
    "store": ("decube.lock", "*.log"),
}
"""What shows that a directory has the data of a group of commands; `decube.lock` for the others."""


def apply_defaults_of_empty_arguments(
    _app: App, commands: Sequence[str], arguments: ArgumentCollection
) -> None:
    """Replace empty values that select the default. cyclopts calls this before it converts them."""
    optional = _optional_names(commands, arguments)
    for argument in arguments:
        if argument.name in optional:
            empty = [token for token in argument.tokens if _is_empty(argument, token)]
            if empty:
                _apply_default(commands, argument, empty)


def _optional_names(commands: Sequence[str], arguments: ArgumentCollection) -> set[str]:
    command = " ".join(commands)
    names = set(_BY_COMMAND.get(command, ()))
    if command in _HARMLESS_COMMANDS or _DANGEROUS_WORDS.isdisjoint(commands):
        names |= _TARGET_OPTIONS
    if command == "up":
        names -= {"--endpoints"}  # the default is another store
    if command == "access tokens create":
        owners = {"USER", "--executor", "--service"}
        named = (argument for argument in arguments if argument.name in owners)
        if not any(token.value for argument in named for token in argument.tokens):
            names -= owners  # with --signed, the token would have the rights of the caller
    return names


def _is_empty(argument: Argument, token: Token) -> bool:
    separators = ", " if argument.name == "--endpoints" else ""  # as in "$FIRST,$SECOND"
    return token.source == "cli" and not token.value.strip(separators)


def _apply_default(commands: Sequence[str], argument: Argument, empty: list[Token]) -> None:
    name = empty[0].keyword or argument.name
    if argument.name == "--data-dir" and _has_data(commands[0]):
        # An empty path was the current directory, and the default would abandon the data there.
        report_empty_argument(name, "the current directory is used, which has the data")
        argument.tokens = [empty[0].evolve(value=".")]
        return
    report_empty_argument(name)
    if argument.field_info.default == "":
        argument.tokens = [empty[0].evolve(implicit_value="")]
        return
    argument.tokens = [token for token in argument.tokens if token not in empty]
    for variable in argument.parameter.env_var or ():
        if value := os.environ.get(variable):  # cyclopts has skipped it for the option
            argument.tokens = [Token(keyword=variable, value=value, source="env")]


def _has_data(group: str) -> bool:
    return any(any(Path().glob(pattern)) for pattern in _DATA_FILES.get(group, ("decube.lock",)))
