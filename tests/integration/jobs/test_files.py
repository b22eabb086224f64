"""Outputs, result files and file parameters, with a real server and a real executor."""

from __future__ import annotations

import hashlib
import json
import os
import signal
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.real_server import RealJobServer
from tests.support.node import NodeProcess
from tests.support.pb.decube.jobs_pb2_grpc import DeCubeJobServiceStub
from tests.support.users import executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until

from decube.client.rest import Upload
from decube.kit.errors import Conflict, Invalid, NotFound, TooLarge
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.jobs.real_server import RealRun

BYTES_MAX = 3 << 20
# As root, the jobs get a user of their own.
OPTIONS = ("--user", "nobody") if os.geteuid() == 0 else ()


class Site:
    """A server with an executor, which all tests share."""

    def __init__(self, node: NodeProcess, directory: Path) -> None:
        self.node, self.directory = node, directory
        self.server = RealJobServer(node)
        self.server.client.token = turn_on_access_control(node)
        self.call = self.server.client.call
        self.executor = ExecutorProcess(directory / "executor", node.rest_address)
        self.cli = logged_in(node, "edit")
        self.options = (*OPTIONS, *executor_login(node, self.executor.name))

    def run(self, script: str, **fields: Any) -> dict[str, Any]:  # noqa: ANN401 - of a job
        return self.finished(self.server.submit("sh", "-ec", script, **fields))

    def finished(self, run: RealRun) -> dict[str, Any]:
        self.server.wait(run, "SUCCEEDED", "FAILED", "CANCELLED")
        return dict(self.call("GET", f"/api/v1/runs/{run.id}")["run"])

    def wait_for_result(self, run: RealRun) -> None:
        file = self.executor.directory / "runs" / f"{run.id}.1" / "exchange" / "results" / "app"
        wait_until(file.exists, "the job has written its result")

    def upload(self, content: bytes, sha256: str = "") -> str:
        path = f"/api/v1/uploads/{sha256 or hashlib.sha256(content).hexdigest()}/content"
        upload = Upload([content], len(content), "application/octet-stream")
        return str(self.server.client.upload(path, upload)["argument"])


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    node = NodeProcess(tmp_path_factory.mktemp("node"))
    node.environment["DECUBE_JOBS_FILE_MAX_BYTES"] = str(BYTES_MAX)
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        try:
            node.ensure_started()
            running = Site(node, Path(directory))
            running.executor.start(*running.options)
            yield running
            running.executor.close()
        finally:
            node.kill()


def test_a_file_goes_to_the_job_and_its_results_come_back(site: Site, tmp_path: Path) -> None:
    script = """
        mkdir "$DECUBE_RESULTS/a b"; cp "$data" "$DECUBE_RESULTS/a b/100% #?é"
        echo true > "$DECUBE_RESULTS/tool"; chmod +x "$DECUBE_RESULTS/tool"
        echo "NAMES=$(ls "$DECUBE_INPUTS")" >> "$DECUBE_OUTPUTS"
    """
    job = {"name": "copy", "command": ["sh", "-ec", script], "outputs": ["NAMES"]}
    job |= {"results": ["a b"], "env_vars": {"args": [{"name": "data", "type": "file"}]}}
    site.call("POST", "/api/v1/jobs", body=job)
    content = hashlib.shake_128(b"data").digest(2_500_000)
    (tmp_path / "data").write_bytes(content)
    done = site.cli("jobs", "run", "copy", "--upload", f"data={tmp_path}/data", "-w", "-o", "json")
    assert done.returncode == 0, done.stderr
    run = json.loads(done.stdout)
    assert run["outputs"] == {"NAMES": "data"}
    assert "a b/100% #?é" in site.cli("jobs", "files", run["id"]).stdout
    download = ("jobs", "download", run["id"], "--to", str(tmp_path / "out"))
    assert site.cli(*download).returncode == 0
    assert (tmp_path / "out" / "a b" / "100% #?é").read_bytes() == content
    assert os.access(tmp_path / "out" / "tool", os.X_OK)
    assert "--force" in site.cli(*download).stderr
    assert site.cli("jobs", "download", run["id"], "tool", "--to", "-").stdout == "true\n"
    assert "--upload" in site.cli("jobs", "run", "copy", "data=orders.csv").stderr
    assert "not uploaded" in site.cli("jobs", "run", "copy", f"data=sha256:{'0' * 64}").stderr
    schedule = {"name": "copy", "job": "copy", "cron": "@daily", "arguments": run["arguments"]}
    with pytest.raises(Invalid, match="uploads expire"):
        site.call("POST", "/api/v1/schedules", body=schedule)
    wait_until(lambda: not any((site.executor.directory / "runs").iterdir()), "nothing is left")


def test_a_step_gets_small_and_large_files_from_the_same_executor(site: Site) -> None:
    """The small one comes from the executor's memory, and the large one from the server."""
    write = 'cd "$DECUBE_RESULTS"; mkdir out; seq 3 > out/small; seq 30000 > out/large'
    read = 'cd "$DECUBE_INPUTS/out"; seq 3 | cmp - small; seq 30000 | cmp - large'
    first = {"name": "write", "command": ["sh", "-ec", write], "results": ["out"]}
    second = {"name": "read", "command": ["sh", "-ec", read], "needs": ["write"]}
    steps = [first, {**second, "inputs": [{"step": "write", "file": "out"}]}]
    site.call("POST", "/api/v1/jobs", body={"name": "pass-on", "steps": steps})
    queued = site.call("POST", "/api/v1/runs", body={"job": "pass-on"})["run"]
    path = f"/api/v1/runs/{queued['id']}"
    wait_until(lambda: site.call("GET", path)["run"]["finished_at"], "the workflow has ended")
    run = site.call("GET", path)["run"]
    assert run["state"] == "SUCCEEDED", run["reason"]


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("touch $DECUBE_RESULTS/app", "it did not write VERSION to $DECUBE_OUTPUTS"),
        ("echo VERSION=1 >$DECUBE_OUTPUTS", "it left no file 'app' in $DECUBE_RESULTS"),
        ("ln -s ../../../../instance $DECUBE_RESULTS/app", "the result 'app' is not a regular"),
    ],
)
def test_a_broken_promise_fails_the_run(site: Site, script: str, reason: str) -> None:
    run = site.run(script, outputs=["VERSION"], results=["app"])
    assert run["state"] == "FAILED"
    assert run["reason"].startswith(f"the command succeeded, but {reason}")


def test_invalid_results_do_not_discard_the_valid_ones(site: Site) -> None:
    """A link such as `latest` cost a failed run its report."""
    script = "cd $DECUBE_RESULTS; touch report; ln -s report latest; mkdir 'a\tb'"
    run = site.run(script, results=["report"])
    assert (run["state"], [file["name"] for file in run["files"]]) == ("FAILED", ["report"])


def test_a_failed_run_keeps_its_report_and_its_exit_code(site: Site) -> None:
    run = site.run("echo red >$DECUBE_RESULTS/report; exit 3", results=["app"])
    assert (run["exit_code"], run["reason"]) == (3, "")
    with grpc.insecure_channel(site.node.grpc_address) as channel:
        calls = DeCubeJobServiceStub(channel)
        options = {"metadata": (("authorization", f"Bearer {site.server.client.token}"),)}
        (file,) = calls.ListFiles(pb.ListFilesRequest(id=run["id"]), **options).files
        assert [*calls.GetRun(pb.GetRunRequest(id=run["id"]), **options).run.files] == [file]
        request = pb.ReadFileRequest(id=run["id"], name=file.name, offset=1)
        assert [piece.content for piece in calls.ReadFile(request, **options)] == [b"ed\n"]
        sent = calls.UploadFile(pb.UploadFileRequest(content=b"red\n"), **options)
        assert sent.argument == f"sha256:{file.sha256}"
    with pytest.raises(NotFound, match="has no file"):
        site.call("GET", f"/api/v1/runs/{run['id']}/files/app")
    late = f"/api/v1/executors/{site.executor.name}/runs/{run['id']}/artifacts"
    with pytest.raises(Conflict, match="is not active"):
        site.call("PUT", late, body={"attempt": 1, "outputs": {"A": "1"}})


def test_files_above_the_limit_are_rejected(site: Site) -> None:
    with pytest.raises(TooLarge, match=r"jobs\.file_max_bytes"):
        site.upload(bytes(BYTES_MAX + 1))
    with pytest.raises(Invalid, match="has the SHA-256"):
        site.upload(b"other", "1" * 64)
    assert not [*site.node.directory.glob("data/job-files/uploads/111*")]
    run = site.run("cd $DECUBE_RESULTS; truncate -s 2M a b", results=["a"])
    assert run["reason"].endswith(f"has 4194304 bytes, and jobs.file_max_bytes allows {BYTES_MAX}")


def test_only_the_executor_of_a_run_transfers_its_files_and_only_if_it_can(site: Site) -> None:
    old = "/api/v1/executors/old"
    registration = {"instance": "a", "labels": {"release": "old"}}
    session = site.call("POST", f"{old}/sessions", body=registration)["session"]
    run = site.server.submit("true", outputs=["A"], requires={"release": "old"})
    wait_until(lambda: "supports outputs" in run.reason, "the run says why it waits")
    poll = {"session": session, "free": 1, "wait_seconds": 0}
    assert not site.call("POST", f"{old}/work", body=poll)["assignments"]
    with pytest.raises(Conflict, match="is not active on executor old"):
        site.call("GET", f"{old}/runs/{run.id}/files/{'0' * 64}/content")


def test_a_restarted_executor_finishes_the_upload_and_secrets_stay_masked(site: Site) -> None:
    """The new executor does not know the secret, so the server must mask it."""
    script = """
        echo waits; until [ -e gate ]; do sleep 0.02; done
        echo "URL=db://$KEY@host" >$DECUBE_OUTPUTS; echo built >$DECUBE_RESULTS/app
    """
    queued = site.server.submit(
        *("sh", "-ec", script),
        environment={"KEY": "hunter2"},
        secret_names=("KEY",),
        outputs=["URL"],
        results=["app"],
    )
    wait_until(lambda: queued.log == b"waits\n", "the job runs")
    site.executor.send(signal.SIGSTOP)
    (site.executor.directory / "runs" / f"{queued.id}.1" / "work" / "gate").touch()
    site.wait_for_result(queued)
    site.executor.kill()
    site.executor.start(*site.options)
    run = site.finished(queued)
    assert (run["state"], run["attempt"]) == ("SUCCEEDED", 1)
    assert (run["outputs"], run["files"][0]["size_bytes"]) == ({"URL": "db://***@host"}, 6)


@pytest.mark.slow
def test_an_upload_outlasts_a_crash_of_the_server(site: Site) -> None:
    gate = site.directory / "crashed"
    script = f"echo waits; until [ -e {gate} ]; do sleep 0.02; done; echo 1 >$DECUBE_RESULTS/app"
    queued = site.server.submit("sh", "-ec", script, results=["app"])
    wait_until(lambda: queued.log == b"waits\n", "the job runs")
    site.node.kill()
    gate.touch()
    site.wait_for_result(queued)
    site.node.ensure_started()
    run = site.finished(queued)
    assert (run["state"], run["attempt"], len(run["files"])) == ("SUCCEEDED", 1, 1)
