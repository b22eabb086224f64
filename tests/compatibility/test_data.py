"""Data directories and snapshots written by f73360d open completely."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.compatibility.comparing import as_released
from tests.compatibility.write_data import KEEP_HISTORY, KEY_FILE, decube, state
from tests.support.tar_files import extract_trusted

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

RELEASED = Path(__file__).parent / "released" / "f73360d"
WRITTEN = json.loads((RELEASED / "state.json").read_text())
# A lease gets its full TTL again when the server starts.
FIELDS_OF_THE_CLOCK = ("granted_at", "expires_at")


@pytest.fixture
def opened(node: NodeProcess) -> NodeProcess:
    """Start today's server on the data directory that the released version left."""
    with tarfile.open(RELEASED / "data.tar.xz") as archive:
        extract_trusted(archive, node.directory)
    key_file = {"DECUBE_SNAPSHOT_ENCRYPTION_IDENTITY_FILE": str(RELEASED / KEY_FILE)}
    node.environment = {**node.environment, **KEEP_HISTORY, **key_file}
    node.ensure_started()
    return node


def test_a_data_directory_opens_with_all_it_had(opened: NodeProcess) -> None:
    assert as_released(state(opened), WRITTEN, *FIELDS_OF_THE_CLOCK) == WRITTEN


@pytest.mark.parametrize("name", ["compressed", "encrypted"])
def test_a_snapshot_restores_what_the_server_had(opened: NodeProcess, name: str) -> None:
    snapshots = {each["name"]: each["id"] for each in WRITTEN["snapshots"]["snapshots"]}
    decube(opened, "kv", "put", "greeting", "changed")
    decube(opened, "snapshots", "restore", snapshots[name], "--yes")
    assert decube(opened, "kv", "get", "greeting") == "greeting\nsecond\n"
    pods = json.loads(decube(opened, "pods", "list", "-A", "-o", "json"))
    assert as_released(pods, WRITTEN["pods"]) == WRITTEN["pods"]
