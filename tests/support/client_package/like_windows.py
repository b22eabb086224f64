"""Takes from DeCube's modules what Python lacks on Windows. A test's venv imports it at each start.

The standard library and other packages keep everything, because they still run on Linux. This finds
missing modules and names, and no other difference.
"""

from __future__ import annotations

import asyncio
import builtins
import ctypes
from types import ModuleType
from typing import Any

MODULES = {"fcntl", "grp", "pty", "pwd", "readline", "resource", "syslog", "termios", "tty"}
NAMES = {
    "os": "chown fchmod fchown fdatasync fork fwalk getegid geteuid getgid getgroups getpgrp "
    "getuid killpg memfd_create mkfifo pread pwrite sched_getaffinity set_blocking setsid statvfs "
    "sysconf tcgetpgrp tcsetpgrp uname O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK O_PATH",
    "select": "epoll poll POLLIN",
    "signal": "alarm pthread_sigmask setitimer SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE "
    "SIGQUIT SIGTTOU SIGUSR1 SIGUSR2 SIGWINCH",
    "socket": "AF_NETLINK AF_UNIX SOCK_CLOEXEC SOCK_NONBLOCK SO_PEERCRED TCP_USER_TIMEOUT",
    "time": "clock_gettime tzset CLOCK_BOOTTIME",
}
_original_import = builtins.__import__


class _Reduced(ModuleType):
    def __getattr__(self, name: str) -> object:
        if name in NAMES[self.__name__].split():
            raise AttributeError(f"Windows has no {self.__name__}.{name}")
        return getattr(_original_import(self.__name__), name)


def _import(name: str, globals: Any = None, *more: Any, **named: Any) -> ModuleType:  # noqa: A002, ANN401
    if (globals or {}).get("__name__", "").startswith("decube."):
        if name in MODULES:
            raise ModuleNotFoundError(f"Windows has no {name}", name=name)
        if name in NAMES:
            return _Reduced(name)
    return _original_import(name, globals, *more, **named)


def _unsupported(*_arguments: object, **_named: object) -> None:
    raise NotImplementedError("Windows lacks this")


builtins.__import__ = _import
ctypes.CDLL.__init__ = _unsupported
for _method in ("add_signal_handler", "add_reader", "add_writer", "create_unix_connection"):
    setattr(asyncio.SelectorEventLoop, _method, _unsupported)
