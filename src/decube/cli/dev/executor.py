"""The executor of `decube dev`. Unlike another executor, it leaves no job running when it ends."""

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

from decube.jobs.executor.main import run
from decube.jobs.executor.options import ExecutorOptions
from decube.jobs.executor.supervisor.process_tree import ProcessTree

_UNPRIVILEGED_USER: Final = "nobody"


def job_user() -> str:
    """Return the user of the jobs, "" for the current one."""
    return _UNPRIVILEGED_USER if os.geteuid() == 0 else ""


def run_executor(server: str, name: str, directory: Path) -> None:
    """Run jobs as processes until SIGTERM. Raises `DecubeError`."""
    tree = ProcessTree()
    options = ExecutorOptions(
        server=server, name=name, user=job_user(), data_dir=directory, grace_s=0.0
    )
    try:
        run(options)
    finally:
        _kill_descendants(tree)


def _kill_descendants(tree: ProcessTree) -> None:
    """Kill the supervisor, and then the jobs, which become children of this process."""
    while children := tree.adopted():
        for pid in children:
            os.kill(pid, signal.SIGKILL)
            with suppress(ChildProcessError):
                os.waitpid(pid, 0)
