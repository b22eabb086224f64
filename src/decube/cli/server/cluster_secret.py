"""`decube cluster-secret`: saves, shows and rotates the cluster secret of a server."""

import os
import stat
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.options import ConfigFile, ObjectOutput, Server
from decube.cli.server.secret_copy import is_on_this_machine, save_from_server, write_copy
from decube.cli.server.start import load_settings
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object, write_bytes
from decube.kit.errors import DecubeError, Denied, Invalid, NotFound, system_reason
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from decube.config.secret_file import SecretLines
    from decube.config.settings import Settings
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
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Save the cluster secret, and the earlier ones that older snapshots need.

    Run it after `decube login` as a cluster administrator, or on a server as its
    user or root, and again after each rotation. Secrets that FILE already has stay
    in it. Only you can read it. Keep it with your passwords, not on a server.

    For example:

        decube cluster-secret save cluster-secret.key
        sudo decube cluster-secret save /media/usb/cluster-secret.key
    """
    from decube.keyring.row import secret_id

    file, ids = file.expanduser(), None
    if config is None and data_dir is None:
        ids = _save_from_other_machine(server, file)
    if ids is None:
        sources = _secret_sources(load_settings(config, data_dir))
        listed = _read_cluster_secrets(sources)
        ids = list(map(secret_id, write_copy(file, listed).confirmed))
        _note_saved(sources, ids[0])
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
    if all_secrets or _prints_to_file():
        _note_saved(sources, secret_id(secret))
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
    if settings.store.backend == "auto" or path_exists(file.parent / SERVER_STATE_FILE):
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


def _save_from_other_machine(server: Server, file: Path) -> Sequence[str] | None:
    """Ask the server of a login or an address; return None if this machine's files are meant."""
    from decube.cli.client_package import is_client_package
    from decube.client.logins import find_login
    from decube.client.rest import DEFAULT_ADDRESS

    if is_client_package():
        return save_from_server(server.client(), file)
    if server.address is DEFAULT_ADDRESS and find_login(None) is None:
        return None
    client = server.client()
    try:
        sources = _secret_sources(load_settings(None, None))
    except Invalid:  # The variables of a laptop need not be those of a server.
        return save_from_server(client, file)
    has_own = os.access(sources.secret_file, os.R_OK) or sources.is_configured
    if has_own and is_on_this_machine(client):
        return None
    try:
        return save_from_server(client, file)
    except DecubeError as error:
        if has_own and isinstance(error, NotFound):
            return None  # Without the orchestrator, a server does not hand out its secret.
        if has_own:
            hint = f"for this machine's own secret: --data-dir {sources.data_directory}"
            error.details = {**error.details, "hint": hint}
        raise


def _note_saved(sources: SecretSources, saved_id: str) -> None:
    """End the server's problem `SecretNotSaved`. A read-only directory has no running server."""
    from decube.keyring.sources import note_saved_id

    with suppress(OSError), _as_owner_of(sources.data_directory):
        note_saved_id(sources.data_directory, saved_id)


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


def _secret_sources(settings: Settings) -> SecretSources:
    from decube.config.data_path import choose_path
    from decube.keyring.sources import SecretSources

    return SecretSources(settings, choose_path(settings.node.data_dir, os.environ))


def _read_cluster_secrets(sources: SecretSources) -> SecretLines:
    """Return the secrets. Raises `NotFound` without one, and `Invalid` for an unclear file."""
    from decube.config.secret_file import CONFIRM_HINT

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
