"""An application with PostgreSQL gets online on three blank machines, and stays online."""

from __future__ import annotations

import http.client
import sys
import threading
from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.installation.cluster import wait_for
from tests.support.installation.shop import FIRST_OPTIONS, HOST, is_leader, shop_on_three_machines
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release
    from tests.support.installation.shop import Page, Shop

pytestmark = [
    pytest.mark.slow,
    pytest.mark.requires("root", "pebble", "pebble-challtestsrv", "traefik"),
    pytest.mark.timeout(2400),
]
LIFETIME_S = 240
"""A renewal can begin as late as in the last tenth, and must end before the expiry."""


@contextmanager
def no_request_fails(shop: Shop, nodes: Sequence[Machine]) -> Iterator[dict[str, list[Page]]]:
    """Request the page from each node all the time."""
    pages: dict[str, list[Page]] = {node.name: [] for node in nodes}
    failures, stop = Counter[str](), threading.Event()

    def request(node: Machine) -> None:
        while not stop.wait(0.2):
            try:
                page = shop.fetch(node)
            except (OSError, http.client.HTTPException) as error:
                failures[f"{node.name}: {error!r}"] += 1
            else:
                pages[node.name].append(page)
                if page.status != 200:
                    failures[f"{node.name}: {page.status} {page.text}"] += 1

    threads = [threading.Thread(target=request, args=(node,)) for node in nodes]
    for thread in threads:
        thread.start()
    try:
        yield pages
    finally:
        stop.set()
        for thread in threads:
            thread.join()
        sys.stderr.write(f"{sum(map(len, pages.values()))} responses, failures: {dict(failures)}\n")
    assert not failures


def deploy(shop: Shop, version: str, revision: int, options: str = "") -> str:
    """Deploy a version, which must respond as soon as the command has ended. Return its output."""
    shop.edit(version)
    done = shop.deploy(options)
    sys.stderr.write(done.stderr)
    assert done.stdout == f"revision {revision} of shop is running at https://{HOST}\n"
    return done.stderr


def wait_for_renewal(pages: dict[str, list[Page]]) -> None:
    wait_until(lambda: all(pages.values()), "each node responds")
    old = {page.certificate for seen in pages.values() for page in seen}
    wait_until(
        lambda: all(seen[-1].certificate not in old for seen in pages.values()),
        "each node serves a new certificate",
        LIFETIME_S,
    )


def test_an_application_stays_online(tmp_path: Path, release: Release) -> None:
    with shop_on_three_machines(tmp_path, release, LIFETIME_S) as shop:
        nodes = shop.lab.machines
        deploy(shop, "one", 1, FIRST_OPTIONS)
        assert [shop.fetch(node).text for node in nodes] == ["one 1", "one 2", "one 3"]

        with no_request_fails(shop, nodes) as pages:
            assert "web: sent 1 of 2 layers" in deploy(shop, "two", 2)
            shop.edit("three", start="echo no such module; exit 1")
            failed = shop.deploy()
            assert "no such module" in failed.stderr
            assert "revision 2 is running" in failed.stderr
            assert failed.returncode != 0
            wait_for_renewal(pages)
        for seen in pages.values():
            assert {page.text.split()[0] for page in seen} == {"one", "two"}

        check_the_loss_of_the_leader(shop)


def check_the_loss_of_the_leader(shop: Shop) -> None:
    """Push an image that no node has run to the leader, and then cut its power."""
    shop.edit("unused")
    push = "decube images push /media/shop --target web --name unused -n shop"
    image = shop.leader.run(push).strip()
    assert is_leader(shop.leader)
    shop.leader.cut_power()
    for node in shop.others:
        pod = f"""
        apiVersion: v1
        kind: Pod
        metadata: {{name: {node.name}, namespace: shop}}
        spec:
          nodeName: {node.name}
          restartPolicy: Never
          containers: [{{name: main, image: "{image}", command: [cat, /www/cgi-bin/index.cgi]}}]
        """
        wait_for(node, f"echo '{pod}' | decube apply -f -")
        wait_for(node, f"decube logs -n shop {node.name}", "unused")

    # The scheduler may still choose the lost node, which once delayed this by five minutes.
    deploy(shop, "four", 4, "--timeout 4m")
    with no_request_fails(shop, shop.others) as pages:
        wait_for_renewal(pages)
    assert {seen[-1].text.split()[0] for seen in pages.values()} == {"four"}
