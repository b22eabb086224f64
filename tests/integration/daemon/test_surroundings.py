"""A server works with the volumes and locales of its platform."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from tests.support.cli import Cli

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess


def test_a_snapshot_is_restored_onto_a_new_volume(node: NodeProcess, tmp_path: Path) -> None:
    """A new ext4 volume contains `lost+found`, and counted as not empty."""
    node.ensure_started()
    cli = Cli(
        {"DECUBE_ADDRESS": f"http://{node.rest_address}"},
        reason="`restore --from` works on the server's files",
    )
    assert cli("snapshots", "create").returncode == 0
    volume = tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)
    restore = ("snapshots", "restore", "--data-dir", str(volume))
    done = cli(*restore, "--from", str(tmp_path / "data"), "--log-dir", str(tmp_path / "data"))
    assert done.returncode != 0, "a log needs a revision or a time"
    assert [entry.name for entry in volume.iterdir()] == ["lost+found"]
    done = cli(*restore, "--from", str(tmp_path / "data"))
    assert done.returncode == 0, done.stderr
    assert (volume / "lost+found").is_dir()
    node.stop()
    node.environment = {**node.environment, "DECUBE_NODE_DATA_DIR": str(volume)}
    node.ensure_started()


def test_a_server_with_an_ascii_locale_logs_all_names(node: NodeProcess) -> None:
    """Log lines with a letter outside ASCII were lost."""
    node.environment = {
        **node.environment,
        "PYTHONIOENCODING": "ascii",
        "DECUBE_NODE_ID": "Knoten-ä",
        "DECUBE_LOGGING_OUTPUT": "stdout",
    }
    node.ensure_started()
    node.wait_until_written(node.log, r"Knoten-\xe4")
    command = ("config", "show", "--changed", "--set", "node.id=Knoten-ä")
    done = Cli({**os.environ, "PYTHONIOENCODING": "ascii"}, reason="it needs no server")(*command)
    assert (done.returncode, done.stderr) == (0, "")
