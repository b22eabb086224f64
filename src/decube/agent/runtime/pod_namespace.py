"""Loads nftables rules into the network namespace of a pod, where they end with its sandbox."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.ip_families import socket_family_of

if TYPE_CHECKING:
    from collections.abc import Callable

_TIMEOUT_S: Final = 30.0


async def run_in_pod_network(sandbox_pid: int, pod_ip: str, work: Callable[[], None]) -> None:
    """Call a function in a pod's network namespace. Raises `Unavailable`."""
    # A thread of its own, because it stays in the pod's namespace.
    thread = ThreadPoolExecutor(1, thread_name_prefix="decube-pod-rules")
    try:
        await asyncio.wrap_future(thread.submit(_enter_and_call, sandbox_pid, pod_ip, work))
    except OSError as error:
        raise Unavailable(system_reason(error)) from error
    except subprocess.SubprocessError as error:
        reason = getattr(error, "stderr", None) or error
        raise Unavailable(f"nft does not load its rules: {reason}".strip()) from error
    finally:
        thread.shutdown(wait=False)


def load_rules(script: str) -> None:
    """Run a script of `nft`. Only for the function that `run_in_pod_network` calls."""
    subprocess.run(
        ["nft", "-f", "-"],  # noqa: S607 - from PATH, as for all other rules
        input=script,
        text=True,
        capture_output=True,
        check=True,
        timeout=_TIMEOUT_S,
    )


def _enter_and_call(sandbox_pid: int, pod_ip: str, work: Callable[[], None]) -> None:
    # The runtime can be in another PID namespace, and the pid of an ended sandbox is reused.
    with Path(f"/proc/{sandbox_pid}/ns/net").open("rb") as namespace:
        if os.path.samestat(os.fstat(namespace.fileno()), Path("/proc/self/ns/net").stat()):
            raise Unavailable(f"the process {sandbox_pid} is not in a pod's network namespace")
        os.setns(namespace, os.CLONE_NEWNET)
    with socket.socket(socket_family_of(pod_ip), socket.SOCK_DGRAM) as probe:
        probe.bind((pod_ip, 0))  # Only the pod's own namespace has its IP.
    work()
