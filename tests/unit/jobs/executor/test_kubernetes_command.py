"""Which `$(NAME)` of a command a kubelet may replace."""

from __future__ import annotations

import pytest

from decube.jobs.executor.runtimes.kubernetes_command import command_for_kubelet, reference_warnings


@pytest.mark.parametrize(
    "expected",
    [
        "tool $(NAME)",
        "tool -c $(NAME)",
        "ssh -c $(NAME)",
        "sh -c script sh $(NAME)",
        "bash deploy.sh -c $(NAME)",
        "tool --name=$$(NAME)",
        "tool $$(NAME)$$(NAME)",
        "sh -c $$(NAME)",
        "/bin/bash -euo pipefail -xc $$(NAME)",
        "bash -c -o pipefail -- $$(NAME)",
        "env A=b busybox ash -c $$(NAME)",
        "su ada -c $$(NAME)",
    ],
)
def test_only_a_whole_argument_that_is_no_script_is_replaced(expected: str) -> None:
    """`[tool, "$(NAME)"]` of a stored job no longer got the value."""
    command = expected.replace("$$", "$").split()
    assert command_for_kubelet(command) == expected.split()
    assert len(list(reference_warnings(command, {"NAME"}))) == ("$$" in expected)


def test_a_command_substitution_gets_no_warning() -> None:
    command = ["sh", "-c", "echo $(date) $$"]
    assert command_for_kubelet(command)[2] == "echo $$(date) $$$$"
    assert not list(reference_warnings(command, {"NAME"}))
