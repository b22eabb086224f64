"""`decube cluster-secret`: shows and rotates the cluster secret in the files of a server."""

import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from decube.cli.options import ConfigFile, ObjectOutput
from decube.cli.parsing.declarations import App, Parameter
from decube.cli.server.start import load_settings
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Denied, Invalid, NotFound, system_reason

if TYPE_CHECKING:
    from decube.config.settings import Settings
    from decube.keyring.sources import SecretSources

app = App(
    name="cluster-secret",
    help="Show and rotate the one secret that restores and other servers need.",
)

DataDir = Annotated[
    Path | None, Parameter(help="The server's data directory. Default: that of `decube up`.")
]


@app.command
def show(
    *, config: ConfigFile = None, data_dir: DataDir = None, output: ObjectOutput = "table"
) -> None:
    """Print the cluster secret. Run it on the server's machine, as the server's user.

    It reads the same settings and files as `decube up`; the server need not run.
    -o json adds the secret's id, by which snapshots and errors name it.

    For example:

        (umask 077; decube cluster-secret show > cluster-secret.key)
        decube cluster-secret show --config /etc/decube/config.yaml -o json
    """
    from decube.keyring.row import secret_id

    sources = _secret_sources(load_settings(config, data_dir))
    secret, *previous = _read_cluster_secrets(sources)
    if output == "table":
        print_line(secret)
        return
    ids = {"id": secret_id(secret), "previous_ids": list(map(secret_id, previous))}
    print_object({"secret": secret, **ids, "source": sources.origin}, output)


@app.command
def rotate(
    *, config: ConfigFile = None, data_dir: DataDir = None, output: ObjectOutput = "table"
) -> None:
    """Put a new cluster secret at the top of the server's secret file.

    The server encrypts its keys with it within seconds, or at its next start. Then
    copy the file to the store's other servers, and to where you keep it. Servers
    that joined with `decube join` get it by themselves. The old secrets stay in
    the file, because older snapshots need them.

    For example:

        decube cluster-secret rotate
    """
    from decube.config.clusters import runs_etcd_member
    from decube.installation.server_list import SERVER_STATE_FILE
    from decube.keyring.row import secret_id
    from decube.keyring.sources import new_secret

    settings = load_settings(config, data_dir)
    if settings.cluster.secret or (runs_etcd_member(settings) and settings.cluster.secret_file):
        raise Invalid(
            "this secret changes in the settings of all servers, with cluster.previous_secret",
            hint="docs/howto/cluster-secret.md has the steps",
        )
    sources = _secret_sources(settings)
    _read_cluster_secrets(sources)
    file, secret = sources.secret_file, new_secret()
    try:
        if _is_private_file_of_root(status := file.lstat()):
            _prepend_secret(file, status, secret)  # Only root could read what a new link leads to.
        else:
            with _as_owner_of(file.parent):
                file = file.resolve()
                _prepend_secret(file, file.stat(), secret)
    except OSError as error:
        raise Denied(f"cannot write {file}: {system_reason(error)}") from error
    if output != "table":
        print_object({"id": secret_id(secret), "source": sources.origin}, output)
        return
    print_line(f"cluster secret rotated: its id is {secret_id(secret)}")
    if settings.store.backend == "auto" or (file.parent / SERVER_STATE_FILE).exists():
        report(f"the other servers get it by themselves; copy {file} to where you keep it")
        return
    report(f"copy {file} to the other servers of the store, and to where you keep it")


def _is_private_file_of_root(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_uid == 0 and not status.st_mode & 0o077


def _prepend_secret(file: Path, status: os.stat_result, secret: str) -> None:
    """Replace a file, with the mode and owner in `status`: root may rotate for a service."""
    from decube.keyring.sources import read_secret_lines, write_secrets

    mode, owner = status.st_mode & 0o777, (status.st_uid, status.st_gid)
    write_secrets(file, (secret, *read_secret_lines(file)), mode=mode, owner=owner)


@contextmanager
def _as_owner_of(directory: Path) -> Iterator[None]:
    """Give up root's rights in a user's directory, where a link could lead to any file."""
    owner, group, groups = directory.stat(), os.getegid(), os.getgroups()
    if os.geteuid() != 0 or owner.st_uid == 0:
        yield
        return
    try:
        user = pwd.getpwuid(owner.st_uid)
        user_groups = os.getgrouplist(user.pw_name, user.pw_gid)
    except KeyError:  # The user of a container may exist only there.
        user_groups = [owner.st_gid]
    os.setgroups(user_groups)
    os.setegid(user_groups[0])
    os.seteuid(owner.st_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)


def _secret_sources(settings: "Settings") -> "SecretSources":
    from decube.daemon.data_directory import choose_path
    from decube.keyring.sources import SecretSources

    return SecretSources(settings, choose_path(settings.node.data_dir, os.environ))


def _read_cluster_secrets(sources: "SecretSources") -> tuple[str, ...]:
    """Return the secrets, the current one first. Raises `NotFound` without one."""
    secrets = sources.read().secrets
    if not secrets:
        raise NotFound(
            f"there is no cluster secret in {sources.origin}, or this user cannot see it",
            hint="run this as the server's user, with its --config or --data-dir; a standby gets "
            "the secret from its primary",
        )
    return secrets
