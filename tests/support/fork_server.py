"""Imports all of DeCube once, and forks a process of the command for each request.

`warm_start.py` starts this program and explains why. It ends when its socket closes.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib
import json
import os
import pkgutil
import resource
import runpy
import socket
import sys
import threading
import traceback
from pathlib import Path
from typing import Any, NoReturn

MESSAGE_BYTES_MAX = 1 << 18
HIDDEN_DIRECTORY = runpy.run_path(str(Path(__file__).with_name("hidden_directory.py")))
# These stay imports on demand: they start threads, or are large and rarely used.
NOT_PRELOADED = ("obstore", "botocore", "acme", "requests")


def preload() -> None:
    """Import every module that needs none of `NOT_PRELOADED`."""
    gc.disable()
    import decube  # noqa: PLC0415
    from decube.kit.imports import import_structlog  # noqa: PLC0415

    import_structlog()
    sys.modules.update(dict.fromkeys(NOT_PRELOADED))
    for module in pkgutil.walk_packages(decube.__path__, "decube."):
        try:
            importlib.import_module(module.name)
        except ModuleNotFoundError as error:
            if str(error.name).partition(".")[0] not in NOT_PRELOADED:
                raise
    for name in NOT_PRELOADED:
        del sys.modules[name]
    # These cached tables depend only on the code, and are a quarter of a server's start.
    sys.modules["decube.config.keys"].keys()
    sys.modules["decube.config.keys"].sections()
    assert len(os.listdir("/proc/self/task")) == 1, "an import has started a thread"  # noqa: PTH208
    # Otherwise each child's first collection copies all pages.
    gc.collect()
    gc.freeze()
    gc.enable()


def serve(requests: socket.socket) -> None:
    """Fork twice for each request, so that the test process adopts the command."""
    requests.send(b"ready")
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, MESSAGE_BYTES_MAX, 4)
        if not message:
            return
        if (parent := os.fork()) == 0:
            if (command := os.fork()) == 0:
                requests.close()
                run(json.loads(message), descriptors)
            requests.send(b"%d" % command)
            os._exit(0)
        os.waitpid(parent, 0)
        for descriptor in descriptors:
            os.close(descriptor)
        requests.send(b"adopted")


def run(request: dict[str, Any], descriptors: list[int]) -> NoReturn:
    """Take over what `exec` would have inherited, and run the command."""
    code = 1
    try:
        *streams, network = descriptors
        if os.fstat(network).st_ino != os.stat("/proc/self/ns/net").st_ino:  # noqa: PTH116
            assert ctypes.CDLL(None).setns(network, 0) == 0
        for target, stream in enumerate(streams):
            os.dup2(stream, target)
        for descriptor in descriptors:
            os.close(descriptor)
        if request["new_session"]:
            os.setsid()
        os.chdir(request["directory"])
        os.umask(request["umask"])
        resource.setrlimit(resource.RLIMIT_NOFILE, request["open_files"])
        os.environ.clear()
        os.environ.update(request["environment"])
        sys.argv = request["arguments"]
        with HIDDEN_DIRECTORY["hiding_directory"]():
            sys.modules["decube.cli.main"].main()
    except SystemExit as error:
        code = int(error.code or 0)
    except BaseException:  # noqa: BLE001 - as the interpreter does
        traceback.print_exc()
    finally:
        exit_quickly(code)


def exit_quickly(code: int) -> NoReturn:
    """Exit like the interpreter, but without freeing the modules, which takes 0.2 s."""
    try:
        threading._shutdown()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)


if __name__ == "__main__":
    preload()
    runpy.run_path(str(Path(__file__).with_name("cache_lag.py")))["pytest_configure"]()
    serve(socket.socket(fileno=int(sys.argv[1])))
