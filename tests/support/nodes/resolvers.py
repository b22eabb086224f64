"""The resolvers of glibc and musl, which containers use, with a resolv.conf of a test."""

from __future__ import annotations

import asyncio
import subprocess
from typing import TYPE_CHECKING, Final

from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

_SOURCE: Final = r"""
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <sys/socket.h>

int main(int count, char **arguments) {
    struct addrinfo wanted = {.ai_socktype = SOCK_STREAM}, *found;
    int error = getaddrinfo(arguments[1], NULL, &wanted, &found);
    if (error) return printf("%s\n", error == EAI_AGAIN ? "failure" : "unknown"), 0;
    for (; found; found = found->ai_next) {
        char text[64];
        getnameinfo(found->ai_addr, found->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST);
        puts(text);
    }
}
"""
_RESOLV_CONF: Final = """\
search default.svc.cluster.local svc.cluster.local cluster.local
nameserver 127.0.0.1
options ndots:5
"""
# With an own file system, the machine's files stay as they are.
_RUN: Final = """
mount --bind resolv.conf /etc/resolv.conf && mount --bind nsswitch.conf /etc/nsswitch.conf &&
exec "$0" "$1"
"""


class Resolver:
    """`getaddrinfo` of a C library, in a container of the namespace `default`."""

    def __init__(self, directory: Path, compiler: str) -> None:
        require(compiler)
        self._directory = directory
        self._program = directory / compiler
        source = directory / "resolve.c"
        source.write_text(_SOURCE)
        (directory / "resolv.conf").write_text(_RESOLV_CONF)
        (directory / "nsswitch.conf").write_text("hosts: dns\n")
        subprocess.run([compiler, "-o", self._program, source], check=True)

    async def find(self, name: str) -> list[str]:
        """Return the addresses of a name, or why there are none."""
        command = ("unshare", "--mount", "sh", "-c", _RUN, str(self._program), name)
        process = await asyncio.create_subprocess_exec(
            *command, cwd=self._directory, stdout=asyncio.subprocess.PIPE
        )
        output, _ = await process.communicate()
        assert process.returncode == 0
        return sorted(output.decode().split())
