"""Root starts jobs as another user, which cannot read what the executor keeps."""

from __future__ import annotations

import shutil
import tempfile
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.waiting import wait_until

from decube.jobs.executor.data_directory import lock_data_directory, stored_isolation
from decube.jobs.protocol import EARLIER_ISOLATION_LABEL

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.jobs.fake_server import JobServer

pytestmark = pytest.mark.requires("root")

# Without `exec`, during which /proc shows an empty environment.
STAY = "sleep 300 & wait"


@pytest.fixture
def open_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


def test_a_job_has_only_the_rights_of_its_user(server: JobServer, open_directory: Path) -> None:
    executor = ExecutorProcess(open_directory / "executor", server.address)
    try:
        executor.start("--user", "nobody")
        script = "id -un; id -G; touch mine; ls ../../../attempts 2>/dev/null || echo no; pwd"
        run = server.wait(server.submit("sh", "-c", script))
        lines = run.log.decode().splitlines()
        assert (lines[:2], lines[-2]) == (["nobody", "65534"], "no")
        wait_until(lambda: not Path(lines[-1]).exists(), "its directory is deleted")
        # Opening the pipe was denied, and the variables were unset or unusable.
        script = "echo $USER > /dev/stdout; echo $LOGNAME > /dev/stderr; $SHELL -c 'touch ~/f'"
        run = server.wait(server.submit("sh", "-euc", script))
        assert (run.exit_code, run.log) == (0, b"nobody\nnobody\n")
        assert server.wait(server.submit("no-such-command")).exit_code == 127
        # An older server sends it such jobs.
        with_image = server.wait(server.submit("true", image_name="tools:1"))
        assert with_image.reason == "the job has an image, and this executor runs no images"
        assert server.wait(server.submit("sh", "-c", "exit 7")).exit_code == 7
    finally:
        executor.stop()
        executor.close()


def test_a_secret_file_belongs_to_the_user_of_the_job(
    server: JobServer, open_directory: Path
) -> None:
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        executor.start("--user", "nobody")
        script = 'stat -c "%U %a" "$KEY" "${KEY%/*}"; cat "$KEY"'
        run = server.submit("sh", "-c", script, environment={"KEY": "k"}, secret_files=("KEY",))
        assert server.wait(run).log == b"nobody 600\nnobody 700\nk"


@pytest.mark.parametrize("job", ["backup", "shop/backup"])
def test_a_job_cannot_read_the_secrets_of_another(
    server: JobServer, open_directory: Path, job: str
) -> None:
    """Global jobs shared a user, and so did those of one team."""
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        executor.start("--user", "nobody")
        holder = server.submit(
            *("sh", "-c", 'cp "$FILE" copy; echo $$ "$PWD" "$FILE"; ' + STAY),
            job=job,
            environment={"KEY": "hunter2", "FILE": "hunter2"},
            secret_names=("KEY",),
            secret_files=("FILE",),
        )
        wait_until(lambda: holder.log.endswith(b"\n"), "the job has its secrets")
        pid, work, file = holder.log.decode().split()
        own = (f"/proc/{pid}/environ", f"/proc/{pid}/cwd/copy", f"/proc/{pid}/root{file}")
        paths = (*own, f"{work}/copy", file)
        assert all(b"hunter2" in Path(path).read_bytes() for path in paths)
        for secret_names in ((), ("OWN",)):
            reader = server.submit(
                *("sh", "-c", 'grep -ls hunter2 "$@"; touch mine && echo "$OWN"', "sh", *paths),
                job=f"{job}-report",
                environment={"OWN": "its own"},
                secret_names=secret_names,
            )
            assert server.wait(reader).log == (b"***\n" if secret_names else b"its own\n")
        server.cancel(holder)
        server.wait(holder)


def start_as_nobody(executor: ExecutorProcess, *options: str, wrapper: str = "") -> None:
    """Start an executor that is not root."""
    directory = executor.directory.parent
    shutil.chown(directory, "nobody")
    program = directory / "decube"
    user = f"setpriv --reuid nobody --regid 65534 --clear-groups env HOME={directory}"
    program.write_text(f'#!/bin/sh\nexec {wrapper} {user} {executor.program} "$@"\n')
    program.chmod(0o700)
    executor.program = program
    executor.start("--user", "", *options)


def check_temporary_files_are_private(server: JobServer, shared: Path) -> None:
    """Check that no job finds the secret of another. `shared` is a directory in /tmp."""
    script = 'echo "$KEY" | tee "$1.key" >~/key; echo $$ "$PWD" ~; ' + STAY
    holder = server.submit(
        *("sh", "-ec", script, "sh", str(shared)),
        environment={"KEY": "hunter2"},
        secret_names=("KEY",),
    )
    wait_until(lambda: holder.log.endswith(b"\n"), "the job has saved its secret")
    pid, work, home = holder.log.decode().split()
    assert home == work
    own = (f"/proc/{pid}/environ", f"/proc/{pid}/root{shared}.key", f"{work}/key")
    assert all(b"hunter2" in Path(path).read_bytes() for path in own)
    for secret_names in ((), ("OWN",)):
        reader = server.submit(
            *("sh", "-c", 'grep -ls hunter2 "$@"; echo none', "sh", *own, f"{shared}.key"),
            environment={"OWN": "its own"},
            secret_names=secret_names,
        )
        assert server.wait(reader).log == b"none\n"
    # Jobs without secrets keep the machine's /tmp.
    assert server.wait(server.submit("sh", "-c", 'test -e "$1"', "sh", str(shared))).exit_code == 0


def test_a_job_with_secrets_has_its_own_temporary_files(
    server: JobServer, open_directory: Path
) -> None:
    """Global jobs read what another had saved in /tmp or in its home."""
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        executor.start("--user", "daemon")  # which has a home
        check_temporary_files_are_private(server, open_directory)
        assert EARLIER_ISOLATION_LABEL not in server.registrations[0].labels


@pytest.mark.requires("root", "setpriv")
def test_an_executor_without_root_keeps_jobs_apart(server: JobServer, open_directory: Path) -> None:
    """Each of its jobs read the variables and files of the others, and its token."""
    (token := open_directory / "token").write_text("the-token")
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        start_as_nobody(executor, "--token-file", str(token))
        check_temporary_files_are_private(server, open_directory)
        script = f"id -un; cat {token} /proc/{executor.pid}/environ 2>&-; ls {executor.directory}"
        assert server.wait(server.submit("sh", "-c", script)).log == b"nobody\nruns\n"


@pytest.mark.requires("root", "setpriv")
def test_an_executor_that_cannot_hide_secrets_runs_only_other_jobs(
    server: JobServer, open_directory: Path
) -> None:
    # As in most containers, and on Ubuntu, the ids of a user namespace cannot be mapped.
    wrapper = """unshare --mount sh -c 'mount -o remount,bind,ro /proc; exec "$@"' sh"""
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        start_as_nobody(executor, wrapper=wrapper)
        assert server.wait(server.submit("true")).exit_code == 0
        run = server.wait(server.submit("true", environment={"K": "k"}, secret_names=("K",)))
        assert run.state == "FAILED"
        assert "cannot create user namespaces" in run.reason


def test_an_upgraded_executor_keeps_sharing_and_says_so(
    server: JobServer, open_directory: Path
) -> None:
    with closing(ExecutorProcess(open_directory / "executor", server.address)) as executor:
        executor.directory.mkdir()
        (executor.directory / "instance").write_text("earlier")
        executor.start("--user", "nobody")
        run = server.submit("ls", str(executor.output), environment={"K": "k"}, secret_names=("K",))
        assert server.wait(run).exit_code == 0
        assert EARLIER_ISOLATION_LABEL in server.registrations[0].labels


def test_the_first_start_keeps_a_chosen_isolation(tmp_path: Path) -> None:
    (tmp_path / "isolation").write_text("namespace")
    with lock_data_directory(tmp_path, None):
        assert stored_isolation(tmp_path) == "namespace"


def test_root_must_choose_a_user(executor: ExecutorProcess) -> None:
    executor.start("--user", "")
    assert executor.wait() == 2
    assert "root needs --user" in executor.output.read_text()


def test_a_directory_that_jobs_cannot_enter_is_rejected(
    executor: ExecutorProcess, tmp_path: Path
) -> None:
    tmp_path.chmod(0o700)
    executor.start("--user", "nobody")
    assert executor.wait() == 22
    assert "the user of the jobs cannot enter" in executor.output.read_text()


def test_the_umask_and_file_limit_of_a_shell_do_not_stop_jobs(
    server: JobServer, open_directory: Path, executor: ExecutorProcess
) -> None:
    wrapper = open_directory / "decube"
    wrapper.write_text(f'#!/bin/sh\numask 077; ulimit -Sn 1024; exec {executor.program} "$@"\n')
    wrapper.chmod(0o700)
    executor.program, executor.directory = wrapper, open_directory / "new" / "executor"
    executor.start("--user", "nobody", "--capacity", "600")
    assert int(server.wait(server.submit("sh", "-c", "ulimit -Sn")).log) > 1024
