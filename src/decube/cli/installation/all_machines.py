"""`decube upgrade --all`: signs and uploads releases, and follows the cluster's plan."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from decube.cli.installation.machine_plan import PlanCommand, PlanOptions
from decube.cli.terminal.errors import translate_file_error
from decube.cli.terminal.output import format_size, print_line, print_object
from decube.kit.errors import Invalid
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from decube.cli.kubernetes.options import Cluster, Session
    from decube.installation.upgrade.preparation import UpgradeOptions
    from decube.machine_updates.types import ReleaseFile

_BATCH_SIZE: Final = 5


@Parameter(name="*", group="All machines")
@dataclass(frozen=True, kw_only=True)
class AllMachines(PlanOptions):
    """The options of an upgrade of the whole cluster."""

    sign_key: Annotated[
        Path | None,
        Parameter(help="Sign the files with this secret key, instead of sending their signature."),
    ] = None


def upgrade_all(
    plan: AllMachines,
    options: UpgradeOptions,
    more_files: Sequence[Path],
    cluster: Cluster,
    output: str,
    *,
    rollback: bool,
) -> int:
    """Start a plan, or act on the existing one, and return the exit code."""
    from decube.installation.updater.offer import describe_files
    from decube.machine_updates.types import PlanRequest, Work

    paths = [] if options.file is None else [options.file, *more_files]
    is_new_plan = bool(paths) or rollback
    _validate(plan, options, is_new_plan=is_new_plan)
    files = describe_files(paths, plan.sign_key)
    request = PlanRequest(
        work=Work(
            action="rollback" if rollback else "upgrade", files=files, timeout_s=options.timeout_s
        ),
        skip=plan.skip,
        batch_size=plan.batch_size or _BATCH_SIZE,
        dry_run=options.dry_run,
    )

    async def work(session: Session) -> int:
        command = PlanCommand(session.api, output)
        if not is_new_plan:
            return await command.run_existing(plan, is_reboot=False)
        return await command.run_new(request, partial(_upload, command, paths, files))

    return cluster.run(work)


def _validate(plan: AllMachines, options: UpgradeOptions, *, is_new_plan: bool) -> None:
    if not plan.all:
        raise Invalid("several files, and the options for all machines, need --all", field="all")
    plan.validate(is_new_plan=is_new_plan)
    if options.force or options.allow_downgrade or options.restore_snapshot or options.release_keys:
        raise Invalid(
            "--force, --allow-downgrade, --restore-snapshot and --release-key do not go with --all",
            hint="only root on a machine can override its checks: run the command there",
        )
    hint = "like `decube upgrade decube-VERSION-x86_64.tar.gz --all`"
    if plan.sign_key and options.file is None:
        raise Invalid("--sign-key needs the file of a release", hint=hint)
    if options.dry_run and not is_new_plan:
        raise Invalid("--dry-run needs the file of a release, or --rollback", hint=hint)


async def _upload(
    command: PlanCommand, paths: Sequence[Path], files: Sequence[ReleaseFile]
) -> None:
    from decube.client.http_client import Request
    from decube.client.kubernetes.errors import error_from_response
    from decube.kit.http.messages import is_success

    async def send(path: str, chunk: bytes) -> None:
        response = await command.api.send(Request("PUT", path, chunk, "application/octet-stream"))
        if not is_success(response.status):
            raise error_from_response(response.status, response.body)

    for path, file in zip(paths, files, strict=True):
        command.announce(f"uploading {path.name} ({format_size(file.size_bytes)})")
        try:
            with path.open("rb") as content:
                for index in range(file.chunks):
                    chunk = await asyncio.to_thread(content.read, file.chunk_bytes(index))
                    await command.repeat(partial(send, file.chunk_path(index), chunk))
        except OSError as error:
            raise translate_file_error("read", path, error) from error


def create_key_files(file: Path, output: str, *, dry_run: bool) -> int:
    """Write a new pair of keys. An existing file is never replaced."""
    from decube.installation.minisign import create_key_pair
    from decube.kit.files import create_file

    if dry_run:
        raise Invalid("--create-key has no dry run", field="dry_run")
    secret, public = create_key_pair()
    public_file, key = Path(f"{file}.pub"), public.decode().split()[-1]
    for path in (file, public_file):
        if path_exists(path):
            raise Invalid(f"{path} exists", hint="machines may trust that key: choose another name")
    try:
        create_file(file, secret)
        public_file.write_bytes(public)
    except OSError as error:
        raise translate_file_error("write", file, error) from error
    if output != "table":
        print_object({"secret_file": str(file), "file": str(public_file), "key": key}, output)
        return 0
    print_line(f"wrote {file} and {public_file}. Guard {file} like the password of root.")
    print_line("Run this once on each machine, or give `install` and `join` the same option:")
    print_line(f"  sudo decube upgrade --trust-key {key}")
    return 0
