"""The order of options and commands."""

from __future__ import annotations

import pytest

from decube.cli.commands import move_options_after_subcommand, run_command
from decube.kit.errors import Invalid


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("--address X pods list -A", "pods list --address X -A"),
        ("pods --address=X -n prod list", "pods list --address=X -n prod"),
        ("--timeout 5s status", "status --timeout 5s"),
        ("pods list --address X", "pods list --address X"),
        (
            "--address X leases run --name a -- sh -c x",
            "leases run --address X --name a -- sh -c x",
        ),
        ("--address X frob", "frob --address X"),
        ("kv put --address X", "kv put --address X"),
        ("--help", "--help"),
    ],
)
def test_connection_options_can_be_written_before_the_command(typed: str, command: str) -> None:
    """`decube --address X pods list` reported an unknown command."""
    assert move_options_after_subcommand(typed.split()) == command.split()


@pytest.mark.parametrize("typed", [["--address"], ["--address", "X"]])
def test_options_alone_are_rejected(typed: list[str]) -> None:
    with pytest.raises(Invalid, match=r"needs a value|a command is missing"):
        move_options_after_subcommand(typed)


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("stauts", "did you mean `decube status`?"),
        ("port", "did you mean `decube port-forward`?"),
        ("ps", "did you mean `decube get pods`?"),
        ("jobs rm backup", "did you mean `decube jobs delete`?"),
        ("-n web nodes ls", "did you mean `decube nodes list`?"),
        ("top node", "did you mean `decube top nodes`?"),
        ("uncordon m1", "did you mean `decube drain --undo NODE`?"),
        ("nodes uncordon m1", "did you mean `decube drain --undo NODE`?"),
        ("edit web", 'use kubectl edit, after eval "$(decube kubeconfig)"'),
        ("jobs xyz", "`decube jobs --help` lists the commands"),
    ],
)
def test_an_unknown_command_gets_the_nearest_one(typed: str, hint: str) -> None:
    with pytest.raises(Invalid, match="unknown command") as raised:
        run_command(typed.split())
    assert raised.value.details["hint"] == hint
