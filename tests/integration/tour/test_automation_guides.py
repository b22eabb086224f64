"""The guides to jobs, schedules, notifications, executors and leases work as they are written."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Terminal

pytestmark = pytest.mark.slow
AS_ROOT = {"decube executor start": "decube executor start --user nobody"}


def publish(terminal: Terminal, name: str, script: str, *parameters: str, **fields: object) -> None:
    variables = {
        "args": [{"name": name} for name in parameters],
        "secrets": fields.pop("secrets", []),
    }
    job = {"name": name, "command": ["sh", "-c", script], "env_vars": variables, **fields}
    terminal.run(f"decube apply -f - <<'END'\n{json.dumps(job)}\nEND")


def test_jobs(tmp_path: Path) -> None:
    with Guide("jobs.md", tmp_path) as guide:
        machine = guide.add_machine()
        terminal = machine.terminal
        terminal.run("decube up --data-dir .decube")
        guide.placeholders |= AS_ROOT
        guide.run("decube executor start", terminal)
        assert guide.run("cat > hello.json", terminal).endswith("Ann")
        (machine.home / "greet.yaml").write_text(guide.text("# greet.yaml"))
        guide.run("decube jobs create -f greet.yaml", terminal)

        script = 'echo "deploying $version"; [ "$version" != 1.2 ] || sleep 999'
        publish(terminal, "deploy", script, "version", secrets=[{"name": "API_KEY"}])
        terminal.run("echo 'version: 1.3' > values.yaml; echo key > key.txt")
        guide.run("decube jobs secrets set", terminal, typed={": ": "key"})
        start, *others, retry = guide.commands("decube jobs run deploy")
        run_id = terminal.run(f"{start} 2>/dev/null")
        for command in others:
            terminal.run(command.replace(" ID", f" {run_id}"))
        terminal.wait_for(f"decube jobs status {run_id}", "CANCELLED")
        terminal.run(retry.replace(" ID", f" {run_id}"))
        guide.placeholders["ID"] = terminal.run("decube jobs run deploy version=2 2>/dev/null")
        assert "deploying 2" in guide.run("decube jobs logs", terminal)

        guide.run("decube access tokens create --executor", terminal)
        guide.run("decube access tokens create bob", terminal)
        assert '"name":"deploy"' in guide.run("curl -H", terminal)


def test_job_files(tmp_path: Path) -> None:
    with Guide("job-files.md", tmp_path) as guide:
        terminal = guide.add_machine().terminal
        terminal.run("decube up --data-dir .decube")
        terminal.run("decube executor start --user nobody")
        printed = guide.run("cat > count.yaml", terminal)
        assert "LINES=2" in printed
        assert printed.endswith("apple\npear")


def test_executors(tmp_path: Path) -> None:
    with Guide("executors.md", tmp_path) as guide:
        server, other = guide.add_machine(), guide.add_machine()
        server.terminal.run("decube up --rest-address 0.0.0.0:8080")
        server.terminal.run("decube access init --user ada --yes")
        guide.placeholders |= {**AS_ROOT, "HOST": "10.0.0.1"}
        local, create_token, remote, listing = guide.commands("decube executor start")
        server.terminal.run(local)
        server.terminal.run(f"{create_token} | sed 's/.* --token //' > {other.home}/token.txt")
        other.terminal.run(remote)
        server.terminal.wait_for(listing, "zone=a")


def test_schedules(tmp_path: Path) -> None:
    with Guide("schedules.md", tmp_path) as guide:
        terminal = guide.add_machine().terminal
        terminal.run("decube up")
        publish(terminal, "backup", "true", "to")
        publish(terminal, "migrate", "true")
        guide.run("decube jobs schedule create", terminal)
        assert "backup" in terminal.run("decube jobs runs")


def test_triggers(tmp_path: Path) -> None:
    with Guide("triggers.md", tmp_path) as guide:
        terminal = guide.add_machine().terminal
        terminal.run("decube up")
        publish(terminal, "deploy", "true", "version")
        assert "secret: whsec_" in guide.run("decube jobs triggers create on-push", terminal)
        assert '"result":"started"' in guide.run("openssl rand", terminal)
        guide.run("decube jobs triggers list", terminal)
        assert '"1.10"' in terminal.run("decube jobs runs -o json")


def test_notifications(tmp_path: Path) -> None:
    with Guide("notifications.md", tmp_path) as guide:
        machine = guide.add_machine()
        (machine.home / "config.yaml").write_text(guide.text("jobs:"))
        job = "name: a\ncommand: ['true']\nenv_vars: {secrets: [{name: SLACK_URL}]}\n"
        (machine.home / "job.yaml").write_text(job + guide.text("notify:"))
        machine.terminal.run("export DECUBE_JOBS_NOTIFICATIONS_MAIL_PASSWORD=secret")
        machine.terminal.run("decube up --config config.yaml")
        assert machine.terminal.run("decube apply -f job.yaml") == "job/a created"


def test_leases(tmp_path: Path) -> None:
    with Guide("leases.md", tmp_path) as guide:
        machine = guide.add_machine("etcdctl")
        terminal = machine.terminal
        terminal.run("decube up")
        (fenced_write,) = guide.commands("printf")
        for name, script in (("backup.sh", "echo saved"), ("worker.sh", fenced_write)):
            (machine.home / name).write_text(f"#!/bin/sh\n{script}\n")
            (machine.home / name).chmod(0o755)
        assert guide.run("decube leases run", terminal).split() == ["saved", "SUCCESS"]
        assert guide.run("ID=$(curl", terminal).endswith('{"deleted":true}')
