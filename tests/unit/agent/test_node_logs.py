"""`/logs/` of the kubelet API shows the log directory, and nothing outside of it."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest

from decube.agent.kubelet_api.node_logs import node_log_response
from decube.kit.errors import NotFound
from decube.kit.http.server import Request, Response

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (logs := tmp_path / "log").mkdir()
    (tmp_path / "outside").write_text("no log")
    (logs / "a b").write_text("a line")
    (logs / "link").symlink_to(tmp_path / "outside")
    os.mkfifo(logs / "pipe")
    return logs


async def get(root: Path, name: str) -> Response:
    return await node_log_response(Request.parse("GET", f"/logs/{name}", {}), root)


async def test_the_listing_links_to_the_files(root: Path) -> None:
    assert b'<a href="a%20b">a b</a>' in (await get(root, "")).body
    assert (await get(root, "a%20b")).body == b"a line"


@pytest.mark.parametrize("name", ["../outside", "%2e%2e/outside", "link", "pipe", "%00", "none"])
async def test_other_paths_are_not_found(root: Path, name: str) -> None:
    with pytest.raises(NotFound):
        await get(root, name)
