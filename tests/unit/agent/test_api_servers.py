"""Which servers an agent tries, also after its restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.agent.api_servers import ApiServerAddressTracker
from decube.client.destination import Destination
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.kube.networks import SERVERS_ANNOTATION

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.api import EndpointSlice


def start(directory: Path) -> ApiServerAddressTracker:
    config = ClientConfig(Destination("a:6443", "a", 6443, "", None, None), "", "")
    return ApiServerAddressTracker(config, directory / "servers")


def endpoints(running: str, listed: str | None = None) -> EndpointSlice:
    annotations = {} if listed is None else {SERVERS_ANNOTATION: ",".join(listed)}
    fields = {"ports": [{"port": 6443}], "endpoints": [{"addresses": [host]} for host in running]}
    return cast("EndpointSlice", {"metadata": {"annotations": annotations}, **fields})


def tried(tracker: ApiServerAddressTracker) -> str:
    return "".join(server.host for server in tracker.addresses.all())


async def test_a_server_that_is_down_stays_known_until_it_is_retired(tmp_path: Path) -> None:
    """An agent knew only the last running server, and waited for it although others were back."""
    tracker = start(tmp_path)
    await tracker.update(endpoints("abc", "abc"))
    await tracker.update(endpoints("ac", "abc"))
    assert tried(tracker) == tried(start(tmp_path)) == "acb"
    assert {server.host for server in await tracker.wait_for_change(frozenset())} == {"a", "c"}

    restarted = start(tmp_path)
    await restarted.update(endpoints("a", "abc"))
    assert sorted(tried(start(tmp_path))) == ["a", "b", "c"]
    await restarted.update(endpoints("a", "ac"))
    assert tried(restarted) == tried(start(tmp_path)) == "ac"


async def test_without_a_list_of_servers_the_latest_ones_stay_known(tmp_path: Path) -> None:
    tracker = start(tmp_path)
    for host in "bcdefghij":
        await tracker.update(endpoints(host))
    assert tried(start(tmp_path)) == "ajihgfed"
