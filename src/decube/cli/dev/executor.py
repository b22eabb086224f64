"""The executor of `decube dev`. Unlike another executor, it leaves no job running when it ends.

It has a token of its own, so it keeps working when the user turns on access control. The token
grants all namespaces if the executor can isolate them, and otherwise only global jobs.
"""

import os
import signal
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from decube.cli.access.control import DEV_TOKEN_NOTE
from decube.cli.resources import read_all_pages
from decube.client.rest import RestClient
from decube.client.routes import TOKENS
from decube.jobs.executor.data_directory import lock_data_directory
from decube.jobs.executor.isolation import isolation_problem
from decube.jobs.executor.main import run
from decube.jobs.executor.options import ExecutorOptions
from decube.jobs.executor.supervisor.process_tree import ProcessTree
from decube.model.namespace_grants import grant_labels

_UNPRIVILEGED_USER: Final = "nobody"


def job_user() -> str:
    """Return the user of the jobs, "" for the current one."""
    return _UNPRIVILEGED_USER if os.geteuid() == 0 else ""


def run_executor(owner: RestClient, server: str, name: str, directory: Path) -> None:
    """Run jobs as processes until SIGTERM. Raises `DecubeError`."""
    tree = ProcessTree()
    options = ExecutorOptions(
        server=server,
        name=name,
        user=job_user(),
        # The jobs of the server's own user can read all its secrets anyway.
        isolation="job" if job_user() else "none",
        data_dir=directory,
        grace_s=0.0,
    )
    try:
        with lock_data_directory(options.directory(), options.job_user()):
            isolates = not isolation_problem(options)
        run(replace(options, token=_replace_token(owner, name, has_all_namespaces=isolates)))
    finally:
        _kill_descendants(tree)


def _replace_token(owner: RestClient, name: str, *, has_all_namespaces: bool) -> str:
    """Create the executor's token, and revoke those of earlier starts with kept data."""
    for token in read_all_pages(owner, TOKENS, {}).items:
        if token["note"] == DEV_TOKEN_NOTE:
            owner.call("DELETE", f"{TOKENS}/{token['id']}")
    labels = grant_labels((), has_all=has_all_namespaces)
    body = {"kind": "executor", "name": name, "labels": labels, "note": DEV_TOKEN_NOTE}
    return str(owner.call("POST", TOKENS, body=body)["token"])


def _kill_descendants(tree: ProcessTree) -> None:
    """Kill the supervisor, and then the jobs, which become children of this process."""
    while children := tree.adopted():
        for pid in children:
            os.kill(pid, signal.SIGKILL)
            with suppress(ChildProcessError):
                os.waitpid(pid, 0)
