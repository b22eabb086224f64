"""Large lists are sent in chunks while they are read."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING

import pytest
from prometheus_client import CollectorRegistry
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kube.kinds import built_in_kind
from decube.model.metadata import ResourceVersion
from decube.objects.continue_token import ListCursor, encode_cursor, listing_digest
from decube.registry.storage.listing import (
    CHUNK_BYTES,
    CONTINUE_TOKEN_TTL_S,
    ListIterator,
    ListParameters,
    read_list_page,
)
from decube.registry.storage.rows import encode_for_storage
from decube.registry.storage.selection import parse_selection_predicate
from decube.store.metered import MeteredStore
from decube.store.types import Put, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store

MAPS = "/api/v1/namespaces/default/configmaps"
MAP = built_in_kind("v1", "ConfigMap")
NAMES = [f"map-{number:02}" for number in range(24)]
TEXT = "x" * 100_000
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as made:
        yield made


@pytest.fixture
async def api(store: Store) -> OwnApi:
    made = OwnApi(store)
    await made.start()
    for name in NAMES:
        body = {"metadata": {"name": name}, "data": {"text": TEXT}}
        assert (await made.send(Request("POST", MAPS, body))).status == 201
    return made


async def test_a_long_list_is_in_memory_only_in_pieces(api: OwnApi, store: Store) -> None:
    """A list was built completely before it was sent."""
    assert api is not None
    listing = ListIterator(
        store, MAP, ListParameters(selection=parse_selection_predicate(MAP, "", ""))
    )
    pieces = []
    while not listing.is_complete:
        pieces.append(await listing.next_chunk())
    assert [MAP.parse_key(row.key)[1] for rows in pieces for row in rows] == NAMES
    # The first rows are read without knowing their sizes.
    assert all(sum(len(row.value) for row in rows) < 2 * CHUNK_BYTES for rows in pieces[1:])
    assert len(pieces) > 1


async def test_a_list_of_one_name_reads_only_that_object(api: OwnApi, store: Store) -> None:
    """`kubectl wait` read all objects of the kind, such as 30 MB of CRDs."""
    assert api is not None
    metrics = CollectorRegistry()
    selection = parse_selection_predicate(MAP, "", f"metadata.name={NAMES[20]}")
    query = ListParameters(namespace="default", selection=selection)
    page = await read_list_page(MeteredStore(store, metrics), MAP, query)
    assert [row.key for row in page.rows] == [MAP.key("default", NAMES[20])]
    reads = {"operation": "range", "result": "ok"}
    assert metrics.get_sample_value("decube_storage_operations_total", reads) == 1


async def test_large_objects_after_small_ones_are_read_in_pieces(store: Store) -> None:
    """The number of objects in a piece followed from the sizes of those before."""
    texts = [""] * 200 + [TEXT] * len(NAMES)
    keys = [MAP.key("default", f"{number:03}") for number in range(len(texts))]
    for key, text in zip(keys, texts, strict=True):
        metadata = {"namespace": "default", "name": MAP.parse_key(key)[1], "uid": "1"}
        value = encode_for_storage(MAP, {"metadata": metadata, "data": {"text": text}})
        await store.txn(Txn(success=(Put(key, value),)))
    listing = ListIterator(
        store, MAP, ListParameters(selection=parse_selection_predicate(MAP, "", ""))
    )
    found = []
    while not listing.is_complete:
        rows = await listing.next_chunk()
        found += [row.key for row in rows]
        assert sum(len(row.value) for row in rows) <= CHUNK_BYTES + 8 * len(value)
    assert found == keys


@pytest.mark.parametrize(
    ("accept", "items", "kind"),
    [
        ("application/json", "items", "ConfigMapList"),
        (TABLE, "rows", "Table"),
        (METADATA, "items", "PartialObjectMetadataList"),
    ],
)
async def test_a_long_list_has_each_form(api: OwnApi, accept: str, items: str, kind: str) -> None:
    complete = (await api.send(Request("GET", MAPS, accept=accept))).item
    assert complete["kind"] == kind
    assert [(row.get("object") or row)["metadata"]["name"] for row in complete[items]] == NAMES
    first = (await api.send(Request("GET", f"{MAPS}?limit=20", accept=accept))).item
    assert first["metadata"]["remainingItemCount"] == 4
    token = first["metadata"]["continue"]
    rest = (await api.send(Request("GET", f"{MAPS}?continue={token}", accept=accept))).item
    assert first[items] + rest[items] == complete[items]
    assert rest["metadata"] == complete["metadata"]
    assert first.keys() == rest.keys() == complete.keys()


async def test_a_list_can_go_on_when_its_history_is_gone(api: OwnApi, store: Store) -> None:
    """A client had to list everything again, which could take too long each time."""
    first = (await api.send(Request("GET", f"{MAPS}?limit=20"))).item["metadata"]
    body = {"metadata": {"name": "map-30"}}
    assert (await api.send(Request("POST", MAPS, body))).status == 201
    await store.compact(Revision(int(first["resourceVersion"]) + 1))
    rejected = await api.send(Request("GET", f"{MAPS}?limit=3&continue={first['continue']}"))
    assert (rejected.status, rejected.item["reason"]) == (410, "Expired")
    token = rejected.item["metadata"]["continue"]
    rest = (await api.send(Request("GET", f"{MAPS}?limit=3&continue={token}"))).item
    assert [item["metadata"]["name"] for item in rest["items"]] == NAMES[20:23]
    assert rest["metadata"]["remainingItemCount"] == 2
    assert int(rest["metadata"]["resourceVersion"]) > int(first["resourceVersion"])
    assert "continue" in rest["metadata"]


async def test_a_continue_token_expires_without_a_compaction(api: OwnApi) -> None:
    """It lasted for an hour, but a conformance spec waits only ten minutes."""
    token = (await api.send(Request("GET", f"{MAPS}?limit=5"))).item["metadata"]["continue"]
    for _ in range(2):  # Each page has the whole time.
        await api.clock.advance(CONTINUE_TOKEN_TTL_S)
        page = await api.send(Request("GET", f"{MAPS}?limit=5&continue={token}"))
        token = page.item["metadata"]["continue"]
    assert (await api.send(Request("DELETE", f"{MAPS}/{NAMES[15]}"))).status == 200
    await api.clock.advance(CONTINUE_TOKEN_TTL_S + 1)
    rejected = await api.send(Request("GET", f"{MAPS}?continue={token}"))
    assert (rejected.status, rejected.item["reason"]) == (410, "Expired")
    token = rejected.item["metadata"]["continue"]
    rest = (await api.send(Request("GET", f"{MAPS}?continue={token}"))).item
    assert [item["metadata"]["name"] for item in rest["items"]] == NAMES[16:]


async def test_a_continue_token_works_at_a_server_of_the_last_release(api: OwnApi) -> None:
    """It rejects unknown fields, and continues with the first key after the token's."""
    token = (await api.send(Request("GET", f"{MAPS}?limit=5"))).item["metadata"]["continue"]
    payload = json.loads(base64.urlsafe_b64decode(token + "==")[8:])
    assert payload.keys() == {"v", "r", "k", "l"}
    assert (
        MAP.key("default", NAMES[4]) <= payload["k"].encode() < MAP.key("default", NAMES[4] + "-")
    )


async def test_a_watch_from_an_old_revision_ends_with_an_event(api: OwnApi) -> None:
    """It was rejected with 410, on which some clients give up. A real server sends an event."""
    response = await api.send(Request("GET", f"{MAPS}?watch=true&resourceVersion=1"))
    assert (response.status, response.item["type"]) == (200, "ERROR")
    assert response.item["object"]["reason"] == "Expired"


async def test_a_continue_token_stays_within_its_list(api: OwnApi) -> None:
    """A token with an edited key listed objects of other namespaces and kinds."""
    selection = parse_selection_predicate(MAP, "", "")
    prefix = f"{MAP.key_prefix}default/"
    digest = listing_digest(prefix, str(selection.labels), repr(selection.fields))
    for last_key, status in ((prefix + NAMES[20], 200), ("/", 400)):
        token = encode_cursor(ListCursor(ResourceVersion(0), last_key), digest)
        assert (await api.send(Request("GET", f"{MAPS}?continue={token}"))).status == status
