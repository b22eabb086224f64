"""How servers reach the repository of a source: HTTPS, SSH, limits, and after a failover."""

from __future__ import annotations

import asyncio
import getpass
import os
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.git_host import GitHost
from tests.support.node import NodeProcess
from tests.support.replication.replicas import Replicas
from tests.support.tools import require
from tests.support.users import as_owner, executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until
lazy from tests.support.cli import InnerCli

from decube.config.sections.jobs import GitSettings
from decube.jobs.sources.contents import read_contents
from decube.jobs.sources.credentials import select_credential
from decube.jobs.sources.git import FILES_MAX, Tree, open_repository
from decube.jobs.sources.types import Source, SourceSpec
from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, create_root_ca, issue_certificate
from decube.kit.errors import Denied, Exhausted, Invalid, NotFound, Unavailable
from decube.model.metadata import ObjectMeta
from decube.model.names import Name

if TYPE_CHECKING:
    from collections.abc import Iterator

LOOPBACK = GitSettings(allowed_networks=("127.0.0.1/32",))
JOB = "name: hello\ncommand: [sh, hello.sh]\n"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[GitHost]:
    with GitHost(tmp_path / "host") as host:
        host.commit({"hello.yaml": JOB, "hello.sh": "echo one"})
        yield host


async def read(
    host: GitHost, spec: SourceSpec, credential: str = "", settings: GitSettings = LOOPBACK
) -> Tree:
    scratch = host.tree.with_name("scratch with spaces")
    try:
        async with open_repository(spec, credential, settings, scratch) as repository:
            commit = await repository.fetch(await repository.resolve(spec.ref))
            return await repository.read(commit, spec.path)
    finally:
        assert not list(scratch.glob("*"))


def jobs(cli: InnerCli, *arguments: str, code: int = 0) -> str:
    done = cli("jobs", *arguments)
    assert done.returncode == code, done.stderr
    return (done.stderr if code else done.stdout).strip()


async def test_a_ref_is_a_branch_a_tag_or_a_commit(host: GitHost) -> None:
    first = host.git("rev-parse", "HEAD").decode().strip()
    host.git("tag", "--annotate", "--message=Release", "v1")
    host.git("branch", "stable")
    host.commit({"hello.sh": "echo two"})
    for ref in ("v1", "stable", "refs/tags/v1", first, "", "main"):
        tree = await read(host, SourceSpec(url=host.url, ref=ref))
        assert tree.files[0].content == (b"echo two" if ref in ("", "main") else b"echo one")
    with pytest.raises(NotFound, match="no branch or tag"):
        await read(host, SourceSpec(url=host.url, ref="v2"))
    host.git("branch", "v1")
    with pytest.raises(Invalid, match="a branch and a tag"):
        await read(host, SourceSpec(url=host.url, ref="v1"))


async def test_special_addresses_and_redirects_are_not_reached(
    host: GitHost, tmp_path: Path
) -> None:
    for name in ("127.0.0.1", "localhost", "0x7f.1"):
        with pytest.raises(Denied, match=r"127\.0\.0\.1 is a loopback address"):
            await read(host, SourceSpec(url=host.url.replace("127.0.0.1", name)), "", GitSettings())
    assert host.requests == []
    with GitHost(tmp_path / "other") as other:
        host.redirect = f"{other.url}/info/refs?service=git-upload-pack"
        with pytest.raises(Unavailable, match="redirects"):
            await read(host, SourceSpec(url=host.url))
        assert other.requests == []


@pytest.mark.parametrize("use_proxy", [True, False])
async def test_the_proxy_is_used_only_on_request(
    host: GitHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, use_proxy: bool
) -> None:
    """`0.0.0.0` leads to this machine, but unlike loopback it does not bypass a proxy."""
    settings = GitSettings(allowed_networks=("0.0.0.0/32",), use_proxy=use_proxy)
    spec = SourceSpec(url=host.url.replace("127.0.0.1", "0.0.0.0"))  # noqa: S104
    with GitHost(tmp_path / "proxy") as proxy:
        for name in ("HTTP_PROXY", "http_proxy"):
            monkeypatch.setenv(name, proxy.url)
        for name in ("NO_PROXY", "no_proxy"):
            monkeypatch.setenv(name, "none.test")
        with suppress(NotFound, Unavailable):  # this proxy forwards nothing
            await read(host, spec, "", settings)
    assert (bool(proxy.requests), bool(host.requests)) == (use_proxy, not use_proxy)


async def test_links_and_submodules_are_not_followed(host: GitHost, tmp_path: Path) -> None:
    (tmp_path / "private").write_text("of the server")
    (host.tree / "link").symlink_to(tmp_path / "private")
    (host.tree / "folder").symlink_to(tmp_path)
    commit = host.commit({})
    host.git("update-index", "--add", "--cacheinfo", f"160000,{commit},module")
    host.git("commit", "--message=Add a submodule")
    source = Source(ObjectMeta(name=Name("ops")), SourceSpec(url=host.url))
    tree = await read(host, source.spec)
    assert [file.name for file in tree.files] == ["hello.sh", "hello.yaml"]
    assert read_contents(source, tree).warnings[-2:] == [
        "link is a symbolic link, which runs do not get",
        "module is a submodule, which runs do not get",
    ]
    for path in ("folder", "module", "hello.sh"):
        with pytest.raises(NotFound, match="no directory"):
            await read(host, SourceSpec(url=host.url, path=path))


async def test_files_are_limited_in_number_and_size(host: GitHost) -> None:
    host.commit({"large/zeros": bytes(9 << 20), **{f"many/{n}": "" for n in range(FILES_MAX + 1)}})
    for path, cause in (("large", "the largest is zeros"), ("many", "1001 files")):
        with pytest.raises(Exhausted, match=cause):
            await read(host, SourceSpec(url=host.url, path=path))


async def test_https_verifies_the_host_and_sends_the_token(tmp_path: Path) -> None:
    validity = Validity(SystemClock().now(), timedelta(days=1))
    ca = create_root_ca("Git", validity)
    request = LeafRequest("host", ["localhost"], server=True, client=False)
    (tmp_path / "pem").write_bytes(b"".join(issue_certificate(ca.signer(), request, validity)))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "pem")
    with GitHost(tmp_path / "host", "the-token", tls) as host:
        host.commit({"hello.yaml": JOB})
        url = host.url.replace("127.0.0.1", "localhost")
        with pytest.raises(Unavailable, match="certificate"):
            await read(host, SourceSpec(url=url), "the-token")
        trusting = SourceSpec(url=url, ca=ca.certificate.decode())
        with pytest.raises(Unavailable, match="wants a token, or rejects this one"):
            await read(host, trusting, "another-token")
        assert (await read(host, trusting, "the-token")).files[0].name == "hello.yaml"


def serve_ssh(listener: socket.socket, command: list[str], connections: int) -> None:
    for _ in range(connections):
        with listener.accept()[0] as connection:
            subprocess.run(command, stdin=connection, stdout=connection, check=False, timeout=30)


def sshd_program(directory: Path) -> list[str]:
    """Return how to start sshd. One that is only unpacked lacks its user and its paths."""
    program = require("sshd")
    if program == Path("/usr/sbin/sshd"):
        return [str(program)]
    libraries, users = program.parents[1] / "lib", directory / "passwd"
    own = f"{getpass.getuser()}:*:{os.getuid()}:{os.getgid()}::{directory}:/bin/sh"
    users.write_text(f"{own}\nsshd:*:65534:65534::/run/sshd:/bin/false\n")
    return [
        *("env", f"LD_PRELOAD={next(libraries.glob('*/libnss_wrapper.so*'))}"),
        *(f"NSS_WRAPPER_PASSWD={users}", "NSS_WRAPPER_GROUP=/etc/group", str(program)),
        *(f"-oSshdSessionPath={path}" for path in libraries.glob("openssh/sshd-session")),
        *(f"-oSshdAuthPath={path}" for path in libraries.glob("openssh/sshd-auth")),
    ]


@pytest.fixture
def sshd(tmp_path: Path) -> list[str]:
    """Return the command that serves one connection, and create three keys."""
    options = (f"AuthorizedKeysFile={tmp_path}/deploy.pub", "StrictModes=no")
    require("ssh")
    command = [*sshd_program(tmp_path), "-i", "-q", "-f", os.devnull, "-h", f"{tmp_path}/server"]
    command += [f"-o{option}" for option in options]
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)  # only its service would create it
    for name in ("server", "deploy", "other"):
        subprocess.run(["ssh-keygen", "-qted25519", "-N", "", "-f", tmp_path / name], check=True)
    return command


async def test_ssh_needs_the_key_and_a_known_host(
    host: GitHost, sshd: list[str], tmp_path: Path
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(30)
        port, served = listener.getsockname()[1], pool.submit(serve_ssh, listener, sshd, 4)

        async def read_with(key: str, host_key: str) -> Tree:
            known = f"[localhost]:{port} {(tmp_path / f'{host_key}.pub').read_text()}"
            url = f"ssh://{getpass.getuser()}@localhost:{port}{host.tree}"
            spec = SourceSpec(url=url, known_hosts=known)
            from_windows = (tmp_path / key).read_text().strip().replace("\n", "\r\n")
            return await read(host, spec, select_credential(spec, "", from_windows))

        assert (await read_with("deploy", "server")).files[0].content == b"echo one"
        with pytest.raises(Unavailable, match="not in known_hosts"):
            await read_with("deploy", "other")
        with pytest.raises(Unavailable, match="Permission denied"):
            await read_with("other", "server")
        served.result()


def test_a_missing_git_and_a_silent_host_are_problems(host: GitHost, tmp_path: Path) -> None:
    programs = tmp_path / "bin"
    programs.mkdir()
    settings = {"DECUBE_JOBS_GIT_ALLOWED_NETWORKS": "127.0.0.1/32", "DECUBE_JOBS_GIT_TIMEOUT": "1s"}
    with NodeProcess(tmp_path, PATH=str(programs), **settings) as node:
        node.ensure_started()
        turn_on_access_control(node)
        admin, user = logged_in(node, "admin"), logged_in(node, "edit")
        assert "has no program git" in jobs(admin, "sources", "add", "ops", host.url, code=1)
        report = user("doctor").stdout
        assert "JobSource ops: the leading server has no program git" in " ".join(report.split())
        (programs / "git").symlink_to(require("git"))
        host.may_respond.clear()
        assert "jobs.git.timeout" in jobs(user, "sources", "sync", "ops", code=1)


@pytest.mark.slow
def test_a_new_commit_is_published_without_a_request(host: GitHost, tmp_path: Path) -> None:
    with NodeProcess(tmp_path, DECUBE_JOBS_GIT_ALLOWED_NETWORKS="127.0.0.1/32") as node:
        node.ensure_started()
        turn_on_access_control(node)
        admin, user = logged_in(node, "admin"), logged_in(node, "edit")
        host.commit({"old.yaml": JOB.replace("hello", "old")})
        jobs(admin, "sources", "add", "ops", host.url, "--interval", "10s")
        host.commit({"old.yaml": None})
        assert "job/old" in jobs(user, "sources", "sync", "ops", "-o", "json")
        jobs(admin, "delete", "old")
        host.requests.clear()
        wait_until(
            lambda: "job/old" not in jobs(user, "sources", "show", "ops", "-o", "json"),
            "it is checked",
        )
        assert sum("info/refs" in path for path in host.requests) == 1  # and is not fetched
        commit = host.commit({"hello.sh": "echo two"})
        wait_until(lambda: commit in jobs(user, "describe", "hello"), "the commit is published")


async def test_a_promoted_standby_has_the_scripts_and_syncs(host: GitHost, tmp_path: Path) -> None:
    replicas, secret = Replicas(tmp_path / "servers"), os.urandom(32).hex()
    for node in replicas.nodes.values():
        node.environment = {**node.environment, "DECUBE_JOBS_GIT_ALLOWED_NETWORKS": "127.0.0.1/32"}
        node.environment["DECUBE_CLUSTER_SECRET"] = secret
    host.token = "the-token"  # noqa: S105 - of a test
    (tmp_path / "token").write_text(host.token)
    async with replicas:
        primary, standby = replicas["a"], replicas["b"]
        add = ("sources", "add", "ops", host.url, "--git-token-file", str(tmp_path / "token"))
        reason = "the test promotes and compares the replicas without access control"
        old, new = (as_owner(server, reason=reason) for server in (primary, standby))
        await asyncio.to_thread(jobs, old, *add)
        await replicas.wait_until_equal()
        primary.kill()
        standby.promote()
        host.commit({"hello.sh": "echo two"})
        executor = ExecutorProcess(tmp_path / "executor", standby.rest_address)
        executor.start()
        try:
            assert jobs(new, "run", "hello", "--wait") == "one"
            jobs(new, "sources", "sync", "ops")
            assert jobs(new, "run", "hello", "--wait") == "two"
        finally:
            executor.close()


def test_a_restore_brings_back_a_source_with_its_scripts(host: GitHost, tmp_path: Path) -> None:
    with NodeProcess(tmp_path, DECUBE_JOBS_GIT_ALLOWED_NETWORKS="127.0.0.1/32") as node:
        node.ensure_started()
        turn_on_access_control(node)
        admin, user = logged_in(node, "admin"), logged_in(node, "edit")
        jobs(admin, "sources", "add", "ops", host.url)
        snapshot = admin("snapshots", "create", "-o", "name").stdout.strip()
        jobs(admin, "sources", "remove", "ops", "--delete-jobs")
        host.commit({"hello.sh": "echo two"})
        restored = admin("snapshots", "restore", snapshot, "--yes")
        assert restored.returncode == 0, restored.stderr
        executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
        executor.start(*executor_login(node, executor.name))
        try:
            assert jobs(user, "run", "hello", "--wait") == "one"
            jobs(user, "sources", "sync", "ops")
            assert jobs(user, "run", "hello", "--wait") == "two"
        finally:
            executor.close()
