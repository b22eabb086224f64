"""The form that starts a run, with computed choices and a choice of machines, in a real browser."""

from __future__ import annotations

import json
from contextlib import ExitStack
from typing import TYPE_CHECKING

from tests.integration.web.test_actions import decube, go, press, see, signed_in
from tests.support.browser import accessibility_problems, browser
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

JOB = {
    "name": "restart",
    "choose_machines": {"machines_max": 1},
    "env_vars": {
        "args": [
            {"name": "space", "choices_from": {"kind": "namespaces"}},
            {"name": "tag", "choices_from": {"job": "tags", "output": "ALL"}},
        ]
    },
    "steps": [{"name": "each", "command": ["true"], "fan_out": {}}],
}


def test_the_form_shows_choices_and_the_machines_that_match(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server, browser() as chromium, ExitStack() as stack:
        server.ensure_started()
        for name, zone in (("web1", "a"), ("web2", "b")):
            executor = ExecutorProcess(tmp_path / name, server.rest_address)
            executor.name = name
            stack.callback(executor.close)
            executor.start("--label", f"zone={zone}")
        (file := tmp_path / "job.json").write_text(json.dumps(JOB))
        decube(server, "jobs", "create", "-f", str(file))
        listing = ("jobs", "machines", "restart", "-o", "name")
        wait_until(lambda: decube(server, *listing) == "web1\nweb2", "two executors")
        page = signed_in(chromium, server, decube(server, "login", "--web", "-o", "name"))
        go(page, "jobs/restart")

        see(page, "job tags has no successful run")
        see(page, "2 machines match, but job restart allows at most 1")
        page.locator("select[name=space]").select_option("kube-system")
        page.get_by_label("By label").fill("zone=c")
        see(page, "no machine of job restart matches 'zone=c'")
        page.get_by_label("By label").fill("zone=a")
        page.get_by_role("listitem").filter(has_text="web1").get_by_text("matches").wait_for()
        see(page, "1 of 2 match.")
        assert accessibility_problems(page) == []

        page.get_by_label("By label").fill("")
        page.get_by_role("checkbox", name="web2").check()
        press(page, "Run")
        page.wait_for_url("**/#/runs/*")
        run = json.loads(decube(server, "jobs", "status", page.url.split("/")[-1], "-o", "json"))
        assert (run["arguments"], run["machines"]) == (
            {"space": "kube-system"},
            {"names": ["web2"]},
        )
