"""Jobs in containers exchange values and files with a real server."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.git_host import GitHost
from tests.support.jobs.real_server import RealJobServer
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess
    from tests.support.nodes.containerd import Containerd

BUILD = "echo A=1 >$DECUBE_OUTPUTS; cd $DECUBE_RESULTS; echo 'echo built' >app; chmod +x app"
USE = 'echo "B=$A $(sh $DECUBE_INPUTS/app)" >$DECUBE_OUTPUTS; test -x $DECUBE_INPUTS/app'


def test_a_step_passes_a_value_and_a_file_to_the_next_container(
    node: NodeProcess, containerd: Containerd, tmp_path: Path
) -> None:
    node.ensure_started()
    server, executor = RealJobServer(node), ExecutorProcess(tmp_path / "e", node.rest_address)
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    inputs = [{"step": "build", "value": "A"}, {"step": "build", "file": "app"}]
    steps = [
        {"name": "build", "command": ["sh", "-ec", BUILD], "outputs": ["A"], "results": ["app"]},
        {"name": "use", "command": ["sh", "-ec", USE], "outputs": ["B"]}
        | {"needs": ["build"], "inputs": inputs},
    ]
    try:
        run = server.wait(server.submit(image_name=IMAGE, steps=steps), "SUCCEEDED", "FAILED")
    finally:
        executor.close()
    assert run.state == "SUCCEEDED", run.reason
    path, call = f"/api/v1/runs/{run.id}", server.client.call
    last = call("GET", f"{path}/steps")["steps"][-1]["runs"][0]["id"]
    assert call("GET", f"/api/v1/runs/{last}")["run"]["outputs"] == {"B": "1 built"}
    assert [file["name"] for file in call("GET", f"{path}/files")["files"]] == ["build/app"]
    with server.client.download(f"{path}/files/build/app") as (_, chunks):
        assert b"".join(chunks) == b"echo built\n"


def test_a_container_gets_a_secret_as_a_read_only_file(
    node: NodeProcess, containerd: Containerd, tmp_path: Path
) -> None:
    node.ensure_started()
    server, executor = RealJobServer(node), ExecutorProcess(tmp_path / "e", node.rest_address)
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    server.client.call("PUT", "/api/v1/shared-secrets/key", body={"value": "hunter2\n"})
    script = 'echo "$KEY"; stat -c %a "$KEY"; wc -c <"$KEY"; rm "$KEY" 2>/dev/null || cat "$KEY"'
    variables = {"secrets": [{"name": "KEY", "shared": "key", "as_file": True}]}
    try:
        run = server.submit("sh", "-c", script, image_name=IMAGE, env_vars=variables)
        assert server.wait(run, "SUCCEEDED", "FAILED").state == "SUCCEEDED", run.reason
        wait_until(lambda: run.log.endswith(b"***"), "the log is complete")
        assert run.log.split() == [b"/run/decube-secrets/KEY", b"400", b"8", b"***"]
        wait_until(lambda: not [*executor.directory.rglob("KEY")], "the file is deleted")
    finally:
        executor.close()


def test_a_container_starts_among_the_scripts_of_its_commit(
    node: NodeProcess, containerd: Containerd, tmp_path: Path
) -> None:
    node.environment["DECUBE_JOBS_GIT_ALLOWED_NETWORKS"] = "127.0.0.1/32"
    node.ensure_started()
    call = RealJobServer(node).client.call
    executor = ExecutorProcess(tmp_path / "e", node.rest_address)
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    job = f"name: a\nimage_name: {IMAGE}\ncommand: [./a.sh]\noutputs: [AT]"
    try:
        with GitHost(tmp_path / "host") as host:
            host.commit({"a.yaml": job, "a.sh": "#!/bin/sh\necho AT=$PWD >$DECUBE_OUTPUTS"})
            source = {"name": "ops", "url": host.url}
            call("POST", "/api/v1/jobsources", body=source, query={"wait": "25"})
        run_id = call("POST", "/api/v1/runs", body={"job": "a"})["run"]["id"]
        run = call("GET", f"/api/v1/runs/{run_id}", query={"wait": "25"})["run"]
    finally:
        executor.close()
    assert run["outputs"] == {"AT": "/run/decube-job/scripts"}, run["reason"]
