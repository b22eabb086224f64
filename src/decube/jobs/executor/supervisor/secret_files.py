"""Gives a job the variables in `secret_files` as files. Each variable then holds its file's path.

    runs/RUN.ATTEMPT/secrets/NAME         of a process
    runs/RUN.ATTEMPT/secrets/files/NAME   of a container, which has `files` at `POD_PATH`

Nobody but the job's user can enter `secrets`. The supervisor deletes it with the working directory,
so that does not depend on the executor or the server. On Kubernetes, the files are a Secret volume.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.supervisor.protocol import StartRequest

SECRETS: Final = "secrets"
"""The directory next to a job's working directory."""
POD_PATH: Final = "/run/decube-secrets"


def write_for_process(request: StartRequest, work: Path) -> dict[str, str]:
    """Write the files for the owner of `work`, and return their paths by name. Raises `OSError`."""
    if not (contents := file_contents(request)):
        return {}
    directory, owner = work.with_name(SECRETS), work.stat()
    directory.mkdir(mode=0o700)
    _write_files(directory, contents, 0o600, owner.st_uid)
    os.chown(directory, owner.st_uid, -1)  # last: until now, nobody could swap in a link
    return {name: str(directory / name) for name in contents}


def write_for_container(request: StartRequest, work: Path, image_user: str) -> Path:
    """Write the files for the user of an image, and return what to mount. Raises `OSError`."""
    directory = work.with_name(SECRETS) / "files"
    directory.parent.mkdir(mode=0o700)
    directory.mkdir()
    directory.chmod(0o755)
    uid = "0" if image_user in ("", "root") else image_user
    if uid.isdecimal() and os.geteuid() == 0:
        _write_files(directory, file_contents(request), 0o400, int(uid))
    else:  # only the image knows the uid of a name
        _write_files(directory, file_contents(request), 0o444, -1)
    return directory


def file_contents(request: StartRequest) -> dict[str, str]:
    """Return the content of each file, by the name of its variable."""
    return {name: request["environment"][name] for name in request.get("secret_files", ())}


def pod_environment(request: StartRequest) -> dict[str, str]:
    """Return the variables of a job in a pod, with paths in place of the files' contents."""
    return request["environment"] | {name: f"{POD_PATH}/{name}" for name in file_contents(request)}


def _write_files(directory: Path, contents: dict[str, str], mode: int, uid: int) -> None:
    for name, content in contents.items():
        with (directory / name).open("xb") as file:
            os.fchmod(file.fileno(), mode)
            os.fchown(file.fileno(), uid, -1)
            file.write(content.encode())
