"""What `servers.json` says about a server after others were removed, or it was itself."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.installation.layout import Layout
from decube.installation.moving import check_move
from decube.installation.server_list import (
    ServerState,
    has_server_list,
    move_server,
    read_server_state,
    with_moved_server,
    write_server_state,
)
from decube.installation.services import is_server_waiting
from decube.keyring.sources import new_secret
from decube.model.joining import Server, ServerList

if TYPE_CHECKING:
    from pathlib import Path

FIRST, OWN = Server("m1", "10.0.0.1"), Server("m3", "10.0.0.3")
TWO = ServerList((FIRST, OWN), generation=3)


def second_of_two(root: Path) -> Layout:
    layout = Layout(root)
    layout.server_data.mkdir(parents=True)
    state = ServerState(own=OWN, backend="cluster", peer_secret="", server_list=TWO)
    write_server_state(layout.server_data, state)
    return layout


def test_the_last_of_two_servers_waits_only_until_it_is_a_member(tmp_path: Path) -> None:
    layout = second_of_two(tmp_path)
    assert is_server_waiting(layout)
    (layout.server_data / "cluster/member").mkdir(parents=True)
    assert not is_server_waiting(layout)


def test_a_server_that_missed_its_removal_does_not_count_as_listed(tmp_path: Path) -> None:
    directory = second_of_two(tmp_path).server_data
    assert has_server_list(directory, TWO)
    assert not has_server_list(directory, TWO.with_servers(FIRST).with_servers(FIRST, OWN))


def test_a_moved_server_changes_only_its_own_earlier_entry(tmp_path: Path) -> None:
    old, other = Server("m1", "10.0.0.1"), Server("m2", "10.0.0.2")
    listed = ServerList((old, other), 4)
    write_server_state(
        tmp_path,
        ServerState(own=old, backend="cluster", peer_secret=new_secret(), server_list=listed),
    )
    move_server(tmp_path, "10.0.0.8")
    move_server(tmp_path, "10.0.0.9")
    state, new = read_server_state(tmp_path), Server("m1", "10.0.0.9")
    assert state is not None
    assert (state.own, state.server_list) == (new, ServerList((new, other), 4))
    assert with_moved_server(listed, state) == ServerList((new, other), 5)
    replaced = ServerList((other, Server("m1", "10.0.0.3")), 6)
    assert with_moved_server(replaced, state) == replaced
    assert "m2 has the address" in next(check_move(Layout(tmp_path), state, other.host)).problem
