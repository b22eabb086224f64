"""The server, the agent or restic is killed at 50 random points of backups and restores.

Whatever reports success has exactly the files of its time, and no earlier backup changes.
"""

from __future__ import annotations

import hashlib
import os
import signal
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random  # noqa: TID251 - with a seed
from typing import Any

import pytest
from tests.integration.backups.test_volumes import PAUSE, Application
from tests.support.dev import descendants
from tests.support.nodes.agent import cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3000)]
KILLS = 50
SEED = int(os.environ.get("TEST_SEED", "1"))
Digests = dict[str, str]


def digests(top: Path) -> Digests:
    files = (path for path in top.iterdir() if path.name != "paused")
    return {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


class Trial:
    """An application, and the files that each of its backups must have."""

    def __init__(self, app: Application) -> None:
        self.app, self.cluster, self.agent = app, app.cluster, app.cluster.agents[0]
        self.copy = Application(app.cluster, "copy")
        """A failed restore leaves a waiting claim, which would make each later backup partial."""
        self.cluster.kubectl("create", "namespace", "copy")
        self.chance = Random(SEED)  # noqa: S311 - not for secrets
        self.expected: dict[str, Digests] = {}
        self.outcomes = Counter[str]()
        self.durations_s: dict[str, float] = {}
        self._claims = 0

    def back_up(self, victim: str = "") -> None:
        files = self.app.files()
        for _ in range(3):
            name = str(self.chance.randrange(8))
            (files / name).write_bytes(self.chance.randbytes(self.chance.randrange(12 << 20)))
        self.expected[self._run(victim, "create")["id"]] = digests(files)
        wait_until(lambda: not (files / "paused").exists(), "the end of the pause")

    def restore(self, victim: str = "", backup: str = "") -> None:
        """Restore into a new claim, or over the previous one. It has all files, or its old ones."""
        backup = backup or self.chance.choice(self.complete_backups())
        before = self._restored_files()
        if before is None or self.chance.random() < 0.5:
            self._claims, before = self._claims + 1, None
        target = ("--volume", "data", "--to-volume", f"copy-{self._claims}", "--overwrite", "--yes")
        ended = self._run(victim, "restore", backup, "--to-namespace", "copy", *target)
        if ended["phase"] == "Succeeded":
            assert self._restored_files() == self.expected[backup]
        else:
            assert self._restored_files() in (before, self.expected[backup])

    def complete_backups(self) -> list[str]:
        return sorted(
            key for key, phase in self.app.backups.phases().items() if phase == "Succeeded"
        )

    def _restored_files(self) -> Digests | None:
        """Return what a pod would get, None if it could not start."""
        name = f"copy-{self._claims}"
        if not self.copy.kubectl("get", "pvc", name, "--ignore-not-found"):
            return None
        files = self.copy.files(name)
        has_volume = self.app.kubectl("get", "pv", files.name, "--ignore-not-found")
        return digests(files) if has_volume else None

    def _run(self, victim: str, action: str, *arguments: str) -> dict[str, Any]:
        backups, began_s = self.app.backups, time.monotonic()
        started = backups.run(action, *arguments, "--no-wait")["id"]
        is_hit = False
        if victim:
            threading.Event().wait(self.chance.uniform(0, self.durations_s[action]))
            is_hit = not backups.run("show", started)["finished_at"] and self._kill(victim)
        wait_until(lambda: backups.run("show", started)["finished_at"], f"the end of {action}", 300)
        ended: dict[str, Any] = backups.run("show", started)
        self.durations_s.setdefault(action, time.monotonic() - began_s)
        assert ended["phase"] == "Succeeded" or (is_hit and victim != "server"), ended
        if is_hit:
            sys.stderr.write(f"{action}, {victim} killed: {ended['errors']}\n")
            self.outcomes[f"{action}, {victim} killed: {ended['phase']}"] += 1
        return ended

    def _kill(self, victim: str) -> bool:
        if victim == "server":
            self.cluster.kill()
            self.cluster.ensure_started()
        elif victim == "agent":
            self.agent.kill()
            self.agent.start()
        else:
            for pid in (*descendants(self.agent.pid), *descendants(self.cluster.pid)):
                with suppress(OSError):
                    if Path(f"/proc/{pid}/comm").read_text() == "restic\n":
                        os.kill(pid, signal.SIGKILL)
                        return True
            return False
        return True


def test_no_kill_fakes_success_or_damages_a_backup(tmp_path: Path) -> None:
    with restic_on_path(tmp_path), cluster_of_one(tmp_path) as cluster:
        app = Application(cluster, "shop").start(**PAUSE)
        trial = Trial(app)
        trial.back_up()
        trial.restore()
        complete = set(trial.complete_backups())
        for _ in range(10 * KILLS):  # Only a kill during an operation counts.
            operation = trial.chance.choice((trial.back_up, trial.restore))
            operation(trial.chance.choice(("server", "agent", "restic")))
            assert complete <= (complete := set(trial.complete_backups()))
            if trial.outcomes.total() == KILLS:
                break
        sys.stderr.write(f"seed {SEED}: {sorted(trial.outcomes.items())}\n")
        assert trial.outcomes.total() == KILLS

        # Pruning needs the locks of the killed runs gone, and must keep what the others share.
        trial.back_up()
        complete = set(trial.complete_backups())
        app.backups.text("delete", *app.backups.phases().keys() - complete, "--yes")
        assert not list(app.repository().parent.glob("*/locks/*"))
        app.backups.run("verify")
        for backup in complete:
            trial.restore(backup=backup)
