"""Follows a guide as its reader does, and fails if a shell block of the page was left out.

with Guide("schedules.md", tmp_path) as guide:
    server = guide.start_server()                       # what the page takes for granted
    terminal = guide.add_laptop(server, "edit").terminal
    guide.run("decube jobs schedule create", terminal)  # the block that starts like this
"""

from __future__ import annotations

import re
import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final, Protocol, Self

from tests.support import hidden_directory
from tests.support.manual.not_run import reason_not_to_run
from tests.support.manual.pages import GUIDES, Block, Command, read_blocks
from tests.support.manual.terminals import Machine
from tests.support.network.switch import Switch
from tests.support.users import logged_in

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.support.nodes.containerd import Network
    from tools.servers import NodeProcess

_SECURED_SERVER: Final = (
    "DECUBE_SECURITY_ISSUE_CERTIFICATES=true DECUBE_ACCESS_REQUIRED=true "
    "decube up --orchestrator --rest-address 0.0.0.0:8080"
)


class Shell(Protocol):
    """Where the commands of a guide run."""

    def run(self, command: str, typed: Mapping[str, str] | None = None) -> str:
        """Run a command that must succeed, and return its output."""


class Guide:
    """A guide of the manual, and machines with the addresses 10.0.0.1, 10.0.0.2 and so on.

    `hosts` are the names in `/etc/hosts`. `placeholders` has what a reader would fill in.
    """

    def __init__(self, page: str, directory: Path, hosts: Mapping[str, str] | None = None) -> None:
        self.placeholders: dict[str, str] = {}
        self._page = page
        self._directory = directory
        self._hosts = hosts or {}
        self._blocks = read_blocks(GUIDES[page])
        self._taken: set[int] = set()
        self._machine_count = 0
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        self._switch = Switch("10.0.0")
        self._cleanup.callback(self._switch.close)
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self._cleanup.close()
        left_out = [
            block.first_line
            for index, block in enumerate(self._blocks)
            if block.is_shell
            and index not in self._taken
            and not reason_not_to_run(self._page, block)
        ]
        assert error_type or not left_out, f"run these blocks of {self._page}: {left_out}"

    def start_server(self) -> Machine:
        """Start a machine whose server has TLS and access control. Others reach only REST."""
        server = self.add_machine(reason="it runs the server")
        server.terminal.run(_SECURED_SERVER)
        return server

    def add_laptop(
        self,
        server: Machine | NodeProcess,
        role: str,
        *tools: str,
        network: Network | None = None,
    ) -> Machine:
        """Start the machine of a user who has logged in with a role, and has these tools.

        The server is that of `start_server`, or a process in `network`.
        """
        laptop = self.add_machine(*tools, network=network, reason="it is the laptop")
        if isinstance(server, Machine):
            user = f"{role}-user"
            server.terminal.run(f"decube access grant {role} --user {user} --yes")
            printed = server.terminal.run(f"decube access tokens create {user}")
            laptop.terminal.run(re.findall(r"decube login --address .*", printed)[0])
        else:
            environment = logged_in(server, role).environment
            shutil.copytree(environment["XDG_CONFIG_HOME"], laptop.home / ".config")
            laptop.terminal.run(f"mount -t tmpfs hidden {environment[hidden_directory.VARIABLE]}")
            laptop.terminal.run(f"export DECUBE_ADDRESS={server.rest_address}")
        if "kubectl" in tools:
            laptop.terminal.run("decube kubeconfig --file ~/.kube/config")
        return laptop

    def add_machine(
        self,
        *tools: str,
        network: Network | None = None,
        reason: str = "",  # noqa: ARG002 - for readers, and tests/tidy/test_users.py
    ) -> Machine:
        """Start a machine with DeCube and tools of `require`, by default on the switch.

        Its terminal is root's, and the `reason` says why `add_laptop` does not do.
        """
        self._machine_count += 1
        directory = self._directory / f"machine-{self._machine_count}"
        machine = Machine(directory, network or self._switch.add(), self._hosts)
        self._cleanup.callback(machine.close)
        machine.install(*tools)
        return machine

    def text(self, start: str) -> str:
        """Return a block that is not for a shell, such as a configuration file."""
        return self._fill_in(self._take(start, is_shell=False).text)

    def commands(self, start: str) -> list[str]:
        """Return the commands of a block, for a test that runs them in several terminals."""
        return [command.text for command in self._commands(start)]

    def run(self, start: str, terminal: Shell, typed: Mapping[str, str] | None = None) -> str:
        """Run a block, and return its output. Each command must succeed and print what is shown."""
        outputs = []
        for command, shown in self._commands(start):
            outputs.append(printed := terminal.run(command, typed))
            assert shown is None or shows(shown, printed), f"$ {command}\n{printed}\nnot:\n{shown}"
        return "\n".join(outputs)

    def _commands(self, start: str) -> list[Command]:
        return [
            Command(self._fill_in(text), output and self._fill_in(output))
            for text, output in self._take(start, is_shell=True).commands()
        ]

    def _take(self, start: str, *, is_shell: bool) -> Block:
        """Return the first block with this start, preferring one that was not taken yet."""
        indexes = [
            index
            for index, block in enumerate(self._blocks)
            if block.is_shell == is_shell and block.text.removeprefix("$ ").startswith(start)
        ]
        assert indexes, f"no block of {self._page} starts with {start!r}"
        index = min(indexes, key=lambda index: index in self._taken)
        self._taken.add(index)
        return self._blocks[index]

    def _fill_in(self, text: str) -> str:
        for placeholder, value in self.placeholders.items():
            whole_word = rf"(?<!\w){re.escape(placeholder)}(?!\w)"
            text = re.sub(whole_word, value.replace("\\", r"\\"), text)
        return text


def shows(shown: str, printed: str) -> bool:
    """Compare output, apart from the width of columns. `...` matches any text within a line."""
    shown, printed = (re.sub(" +", " ", text) for text in (shown, printed))
    return re.fullmatch(".*".join(map(re.escape, shown.split("..."))), printed) is not None
