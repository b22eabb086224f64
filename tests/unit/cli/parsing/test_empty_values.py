"""Only some arguments pass "" to their command, where it has a meaning."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from cyclopts import Token
from tests.support.cli import InnerCli

from decube.cli.command_list import app
from decube.cli.parsing.groups import subcommands
from decube.cli.parsing.values import allows_empty

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from cyclopts import App, Argument

# An argument of all commands that have it, or a command and its argument.
ACCEPTED = {
    "as in kubectl": ("--namespace", "--selector", "--field-selector", "--container", "--context"),
    "no filter of runs": ("jobs runs --job", "jobs runs --state", "jobs runs --user"),
    "no filter of leases": ("leases list --holder", "leases list --name"),
    "no filter of logs": ("--since", "--since-time", "--step", "--machine"),
    "the machine's own": (
        "agent --name",
        "agent --ip",
        "agent --public-ip",
        "executor start --name",
        "executor register --name",
    ),
    "none": ("--callback-url", "--idempotency-key", "--service-account", "snapshots create NAME"),
    "a server without access control": ("executor start --token", "executor register --token"),
    "bytes": ("KEY", "END", "VALUE", "--prefix", "--to-prefix"),
    "arguments of a program": ("COMMAND",),
    "free text": ("--comment", "--note", "--email-id", "leases run --holder"),
    "the default branch": ("jobs sources add --ref", "jobs sources update --ref"),
    "clears a field": ("--node-name", "--status", "jobs config --token"),
    "an empty list": ("--args", "--allowed-unsafe-sysctls", "--lost-secret"),
    "an empty list of a team": (
        "teams apply --host",
        "teams apply --toleration",
        "teams apply --priority-class",
        "teams apply --ingress-annotation",
    ),
    "the defaults": ("agent --system-reserved",),
    "no user": ("--from-user", "--to-user", "executor start --user"),
    "the current directory": ("--dir", "--cert-dir", "jobs download --to"),
    "only for containers": ("executor start --containerd", "executor start --registries"),
    "only for the first start": ("agent --server", "agent --token"),
    "rejected by the command": ("--cp-host",),
}
NOT_IN_ALL_NAMESPACES = {
    "access grant --namespace",
    "access revoke --namespace",
    *(f"alerts {command} --namespace" for command in ("list", "test")),
    *(f"alerts receivers {command} --namespace" for command in ("add", "list", "remove")),
    *(f"alerts silences {command} --namespace" for command in ("add", "list", "remove")),
    "kubeconfig --namespace",
    "export --namespace",
    "migrate kubernetes --namespace",
    "migrate start --namespace",
}


def arguments_below(group: App, path: str = "") -> Iterator[tuple[str, Argument]]:
    if group.default_command is not None:
        for argument in group.assemble_argument_collection():
            if not argument.children:
                yield path + argument.name, argument
    for name in subcommands(group):
        yield from arguments_below(group[name], f"{path}{name} ")


def converts_empty(argument: Argument) -> bool:
    try:
        argument.parameter.converter(argument.hint, [Token()])
    except ValueError:
        return False
    return True


def test_only_the_listed_arguments_accept_an_empty_value() -> None:
    listed = {name for names in ACCEPTED.values() for name in names}
    used = set()
    for name, argument in arguments_below(app):
        if argument.hint in (bool, bool | None, int, float, int | None) or argument.get_choices():
            continue
        # An unset variable must not select a global job, or grant those to an executor.
        commands = ("jobs ", "access tokens create ", "nodes token create ")
        is_of_jobs = name.startswith(commands) and argument.name == "--namespace"
        # Nor may it select all machines.
        is_choice = argument.name == "--machine" and "logs" not in name
        is_excepted = is_of_jobs or is_choice or name in NOT_IN_ALL_NAMESPACES
        entries = set() if is_excepted else listed & {name, argument.name}
        used |= entries
        has_converter = argument.parameter.converter is not None
        is_accepted = converts_empty(argument) if has_converter else allows_empty(argument)
        assert is_accepted == bool(entries), name
    assert used == listed


@pytest.mark.parametrize("endpoints", [",", " "])
def test_a_list_of_empty_endpoints_selects_no_other_store(endpoints: str, tmp_path: Path) -> None:
    """With `"$A,$B"`, a deletion or a restore went to the store of the default server."""
    options = ("--endpoints", endpoints, "--address", f"unix:{tmp_path}/absent")
    done = InnerCli()("kv", "del", "a", *options)
    assert (done.returncode, "names no endpoint" in done.stderr) == (2, True), done.stderr


def test_an_empty_variable_is_absent() -> None:
    """The variables of the agent were missing in a list, so that it did not start."""
    variables = {name for _, arg in arguments_below(app["agent"]) for name in arg.parameter.env_var}
    done = InnerCli(dict.fromkeys(variables, ""))("agent", "--shutdown-grace-period=x")
    assert (done.returncode, '"x"' in done.stderr) == (2, True), done.stderr


def test_an_option_that_may_be_empty_is_named_if_it_is_not_utf8() -> None:
    done = InnerCli()("apply", "-n", "\udcff")
    assert (done.returncode, "--namespace is not UTF-8" in done.stderr) == (2, True), done.stderr
