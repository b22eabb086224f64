"""A user's machine beside those of a `Lab`. It has a release's command, and none of their files."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.support.installation.machines import Lab, Machine
    from tests.support.network.switch import MachineNetwork, Switch


class Laptop:
    """The command of a release with a home of its own, by default in the network of the test."""

    def __init__(self, lab: Lab, command: Path, user: str = "admin") -> None:
        self.user, self._command = user, command
        self.home = self.directory = lab.directory / f"laptop-of-{user}"
        self.network: Switch | MachineNetwork = lab.switch
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        self.home.mkdir()

    def log_in(self, server: Machine, token_options: str = "") -> str:
        """Log in with a new token, and return the arguments that did it."""
        printed = server.run(f"decube access tokens create {self.user} {token_options} 2>&1")
        (login,) = re.findall(r"decube (login --address.*)", printed)
        self.run(login)
        return str(login)

    def log_in_as_administrator(self, server: Machine) -> str:
        """Like `log_in`, with the role `cluster-admin`."""
        server.run(f"decube access grant cluster-admin --user {self.user} --yes")
        return self.log_in(server)

    def start(self, arguments: str, variables: Mapping[str, str] = {}) -> subprocess.Popen[str]:
        """Start `decube` in `directory`, with pipes for its output."""
        with self.network.entered():
            return subprocess.Popen(
                [self._command, *shlex.split(arguments)],
                env={**self.variables, **variables},
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )

    def run(self, arguments: str, variables: Mapping[str, str] = {}) -> str:
        """Run `decube`, which must succeed, and return its output."""
        with self.start(arguments, variables) as process:
            try:
                output, errors = process.communicate(timeout=1200)
            finally:
                process.kill()
        assert process.returncode == 0, f"{arguments}\n{output}{errors}"
        return output
