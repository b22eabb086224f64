"""`decube cluster-secret`: saves, shows and rotates the cluster secret in the files of a server."""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.options import ConfigFile, ObjectOutput
from decube.cli.server.start import load_settings
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object, write_bytes
from decube.kit.errors import Denied, Invalid, NotFound, system_reason

if TYPE_CHECKING:
    from decube.config.settings import Settings
    from decube.keyring.secret_file import SecretLines
    from decube.keyring.sources import SecretSources

app = App(
    name="cluster-secret",
    help="Save, show and rotate the one secret that restores and other servers need.",
    version_flags=[],
)

_SAVE_HINT: Final = "`decube cluster-secret save FILE` adds it to the copy that you keep"
DataDir = Annotated[
    Path | None, Parameter(help="The server's data directory. Default: that of `decube up`.")
]


@app.command
def save(
    file: Annotated[Path, Parameter(help="The copy to create, or to add to.")],
    /,
    *,
    config: ConfigFile = None,
    data_dir: DataDir = None,
    output: ObjectOutput = "table",
) -> None:
    """Save the cluster secret, and the earlier ones that older snapshots need.

    Run it on the server's machine, as the server's user or root, and again after
    each rotation. Secrets that FILE already has stay in it. Only you can read it.
    Then keep it on another machine.

    For example:

        decube cluster-secret save cluster-secret.key
        sudo decube cluster-secret save /media/usb/cluster-secret.key
    """
    from decube.keyring.row import secret_id
    from decube.keyring.sources import read_secret_lines, write_secrets

    listed = _read_cluster_secrets(_secret_sources(load_settings(config, data_dir)))
    try:
        file, owner = file.expanduser(), _user_of_sudo()
        if os.path.lexists(file):
            if not stat.S_ISREG((status := file.lstat()).st_mode):
                raise Invalid(
                    f"{file} is not a regular file",
                    hint="`decube cluster-secret show --all` prints the secrets",
                )
            owner = (status.st_uid, status.st_gid) if os.geteuid() == 0 else None
            if status.st_size:
                if not (kept := read_secret_lines(file)).confirmed:
                    raise Invalid(f"{file} exists and has no secret", hint="choose another file")
                listed = listed.followed_by(kept)
        write_secrets(file, listed, owner=owner)
    except OSError as error:
        raise Denied(f"cannot write {file}: {system_reason(error)}") from error
    ids = list(map(secret_id, listed.confirmed))
    if output == "table":
        print_line(f"saved to {file}: the secrets {', '.join(ids)}")
    else:
        print_object({"file": str(file), "ids": ids}, output)


@app.command
def show(
    *,
    all_secrets: Annotated[
        bool, Parameter(name="--all", negative=(), help="Also print the earlier secrets.")
    ] = False,
    config: ConfigFile = None,
    data_dir: DataDir = None,
    output: ObjectOutput = "table",
) -> None:
    """Print the cluster secret. Run it on the server's machine, as the server's user.

    It reads the same settings and files as `decube up`; the server need not run.
    Output into a file implies --all, because older snapshots need the earlier
    secrets. -o json adds the ids by which snapshots and errors name them.

    For example:

        decube cluster-secret show --all | pass insert --multiline decube
        decube cluster-secret show --config /etc/decube/config.yaml -o json
    """
    from decube.keyring.row import secret_id

    sources = _secret_sources(load_settings(config, data_dir))
    listed = _read_cluster_secrets(sources)
    secret, *previous = listed.confirmed
    if output != "table":
        ids = {"id": secret_id(secret), "previous_ids": list(map(secret_id, previous))}
        earlier = {"previous_secrets": previous} if all_secrets else {}
        print_object({"secret": secret, **earlier, **ids, "source": sources.origin}, output)
    elif len(listed.lines) > 1 and (all_secrets or _prints_to_file()):
        _print_exactly(listed.format())
    else:
        _print_exactly(f"{secret}\n")
        if previous:
            report(
                "snapshots from before a rotation need an earlier secret",
                "--all prints them too, and `decube cluster-secret save FILE` saves them",
            )


@app.command
def rotate(
    *, config: ConfigFile = None, data_dir: DataDir = None, output: ObjectOutput = "table"
) -> None:
    """Put a new cluster secret at the top of the server's secret file.

    The server encrypts its keys with it within seconds, or at its next start. Then
    copy the file to the store's other servers, and save it again. Servers that
    joined with `decube join` get it by themselves. The old secrets stay in the
    file, because older snapshots need them.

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
            hint="`decube manual cluster-secret` has the steps",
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
        report("the other servers get it by themselves", _SAVE_HINT)
        return
    report(f"copy {file} to the other servers of the store", _SAVE_HINT)


def _print_exactly(text: str) -> None:
    """Print UTF-8 in every locale: an escaped character would make another secret."""
    write_bytes(text.encode(errors="surrogateescape"))


def _prints_to_file() -> bool:
    try:
        return stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode)
    except OSError:
        return False


def _user_of_sudo() -> tuple[int, int] | None:
    """Return the user and group that ran `sudo`, who must be able to take the copy away."""
    user, group = os.environ.get("SUDO_UID", ""), os.environ.get("SUDO_GID", "")
    is_sudo = os.geteuid() == 0 and user.isdecimal() and group.isdecimal()
    return (int(user), int(group)) if is_sudo else None


def _is_private_file_of_root(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_uid == 0 and not status.st_mode & 0o077


def _prepend_secret(file: Path, status: os.stat_result, secret: str) -> None:
    """Replace a file, with the mode and owner in `status`: root may rotate for a service."""
    from decube.keyring.sources import read_secret_lines, write_secrets

    mode, owner = status.st_mode & 0o777, (status.st_uid, status.st_gid)
    write_secrets(file, read_secret_lines(file).after(secret), mode=mode, owner=owner)


@contextmanager
def _as_owner_of(directory: Path) -> Iterator[None]:
    """Give up root's rights in a user's directory, where a link could lead to any file."""
    owner, group, groups = directory.stat(), os.getegid(), os.getgroups()
    if os.geteuid() != 0 or owner.st_uid == 0:
        yield
        return
    import pwd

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


def _read_cluster_secrets(sources: "SecretSources") -> "SecretLines":
    """Return the secrets. Raises `NotFound` without one, and `Invalid` for an unclear file."""
    from decube.keyring.secret_file import CONFIRM_HINT

    listed = sources.read().listed
    if listed.lines and not listed.confirmed:
        raise Invalid(f"no line of {sources.origin} looks like a secret", hint=CONFIRM_HINT)
    if not listed.lines:
        raise NotFound(
            f"there is no cluster secret in {sources.origin}, or this user cannot see it",
            hint="run this as the server's user, with its --config or --data-dir; a standby gets "
            "the secret from its primary",
        )
    return listed.after(*listed.confirmed)
