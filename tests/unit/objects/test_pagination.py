from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.unit.objects.conftest import Scene, pod

from decube.kit.errors import Compacted, Invalid
from decube.model.names import Namespace
from decube.model.selector import parse_selector
from decube.objects import pagination
from decube.objects.pagination import (
    PAGE_LIMIT_DEFAULT,
    PAGE_LIMIT_MAX,
    UNREADABLE_NAME_LENGTH_MAX,
    ListQuery,
    Page,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from decube.api.pods.types import Pod

DEFAULT = Namespace("default")


def names(page: Page[Pod]) -> list[str]:
    return [f"{item.metadata.namespace}/{item.metadata.name}" for item in page.items]


async def pages(scene: Scene, query: ListQuery) -> list[Page[Pod]]:
    read = [await scene.pods.list(query)]
    while token := read[-1].continue_token:
        assert len(read) < 1000
        following = ListQuery(
            namespace=query.namespace,
            selector=query.selector,
            limit=query.limit,
            continue_token=token,
        )
        read.append(await scene.pods.list(following))
    return read


async def test_an_empty_list_has_a_resource_version(scene: Scene) -> None:
    page = await scene.pods.list(ListQuery(namespace=DEFAULT))
    assert page.items == ()
    assert page.continue_token == ""
    assert page.resource_version > 0


async def test_a_namespace_does_not_include_others_with_the_same_prefix(
    scene: Scene,
) -> None:
    for namespace in ("team", "team-a", "teams"):
        await scene.pods.create(pod("p", namespace))
    assert names(await scene.pods.list(ListQuery(namespace=Namespace("team")))) == ["team/p"]
    everywhere = await scene.pods.list(ListQuery(namespace=None))
    assert names(everywhere) == ["team-a/p", "team/p", "teams/p"]


@pytest.mark.parametrize("limit", [1, 2, 3, 7, 100])
async def test_all_pages_together_are_the_whole_list(scene: Scene, limit: int) -> None:
    for number in range(7):
        await scene.pods.create(pod(f"p{number}"))
    read = await pages(scene, ListQuery(namespace=DEFAULT, limit=limit))
    assert [name for page in read for name in names(page)] == [
        f"default/p{number}" for number in range(7)
    ]
    assert all(len(page.items) <= limit for page in read)


async def test_all_pages_have_the_revision_of_the_first(scene: Scene) -> None:
    for number in range(4):
        await scene.pods.create(pod(f"p{number}"))
    first = await scene.pods.list(ListQuery(namespace=DEFAULT, limit=2))
    await scene.pods.delete("default", "p3")
    await scene.pods.create(pod("p9"))
    token = first.continue_token
    rest = await scene.pods.list(ListQuery(namespace=DEFAULT, limit=2, continue_token=token))
    assert names(rest) == ["default/p2", "default/p3"]
    assert rest.resource_version == first.resource_version
    assert rest.continue_token == ""


async def test_a_page_is_filled_with_selected_objects(scene: Scene) -> None:
    for number in range(10):
        await scene.pods.create(pod(f"p{number}", odd=str(number % 2)))
    query = ListQuery(namespace=DEFAULT, selector=parse_selector("odd=1"), limit=2)
    read = await pages(scene, query)
    assert [name for page in read for name in names(page)] == [
        f"default/p{number}" for number in (1, 3, 5, 7, 9)
    ]
    assert len(read[0].items) == 2


async def test_the_number_of_rows_read_for_a_page_is_limited(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pagination, "PAGE_ROWS_READ_MAX", 4)
    for number in range(10):
        await scene.pods.create(pod(f"p{number}", last=str(number == 9)))
    query = ListQuery(namespace=DEFAULT, selector=parse_selector("last=True"))
    read = await pages(scene, query)
    assert [len(page.items) for page in read] == [0, 0, 1]


async def test_the_size_of_a_page_is_limited(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(6):
        await scene.pods.create(pod(f"p{number}"))
    monkeypatch.setattr(pagination, "PAGE_BYTES_MAX", 300)
    read = await pages(scene, ListQuery(namespace=DEFAULT))
    assert len(read) > 1
    assert sum(len(page.items) for page in read) == 6


async def test_a_page_may_need_several_reads_of_the_store(scene: Scene) -> None:
    for number in range(200):
        await scene.pods.create(pod(f"p{number:03}"))
    page = await scene.pods.list(ListQuery(namespace=DEFAULT, limit=150))
    assert len(page.items) == 150
    assert page.continue_token


async def test_continuing_a_list_after_a_compaction_says_compacted(scene: Scene) -> None:
    for number in range(4):
        await scene.pods.create(pod(f"p{number}"))
    first = await scene.pods.list(ListQuery(namespace=DEFAULT, limit=2))
    await scene.pods.create(pod("p9"))
    await scene.store.compact(Revision(first.resource_version + 1))
    token = first.continue_token
    with pytest.raises(Compacted, match="list again"):
        await scene.pods.list(ListQuery(namespace=DEFAULT, limit=2, continue_token=token))


async def test_unreadable_rows_are_omitted_and_counted(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    await scene.put("/decube/pods/default/b", b"garbage")
    await scene.put("/decube/pods/default/c/d", b"{}")
    await scene.pods.create(pod("e"))
    page = await scene.pods.list(ListQuery(namespace=DEFAULT))
    assert names(page) == ["default/a", "default/e"]
    assert page.unreadable == 2
    assert len(page.unreadable_names) == 2
    assert scene.unreadable() == 2


async def test_a_continue_token_of_another_list_is_rejected(scene: Scene) -> None:
    for number in range(4):
        await scene.pods.create(pod(f"p{number}"))
    first = await scene.pods.list(ListQuery(namespace=DEFAULT, limit=2))
    for other in (
        ListQuery(namespace=None, continue_token=first.continue_token),
        ListQuery(namespace=Namespace("team"), continue_token=first.continue_token),
        ListQuery(
            namespace=DEFAULT,
            selector=parse_selector("a=b"),
            continue_token=first.continue_token,
        ),
    ):
        with pytest.raises(Invalid, match="belongs to another list") as rejected:
            await scene.pods.list(other)
        assert rejected.value.field == "continue"


@pytest.mark.parametrize("limit", [-1, PAGE_LIMIT_MAX + 1])
async def test_a_page_limit_out_of_range_is_rejected(scene: Scene, limit: int) -> None:
    with pytest.raises(Invalid, match=str(PAGE_LIMIT_DEFAULT)) as rejected:
        await scene.pods.list(ListQuery(namespace=DEFAULT, limit=limit))
    assert rejected.value.field == "limit"


async def test_a_page_contains_the_names_of_the_first_unreadable_rows(scene: Scene) -> None:
    for number in range(5):
        await scene.put(f"/decube/pods/default/ROW-{number}", b"x")
    page = await scene.pods.list(ListQuery(namespace=None))
    assert page.unreadable == 5
    assert page.unreadable_names == ("default/ROW-0", "default/ROW-1", "default/ROW-2")


async def test_the_name_of_an_unreadable_row_is_its_escaped_key_if_that_is_short(
    scene: Scene,
) -> None:
    await scene.put("/decube/pods/" + "l" * UNREADABLE_NAME_LENGTH_MAX + "o", b"x")
    for rest in ("a\\b", "no-name", "no-name/"):
        await scene.put(f"/decube/pods/{rest}", b"x")
    page = await scene.pods.list(ListQuery(namespace=None))
    assert page.unreadable == 4
    assert page.unreadable_names == (r"a\x5cb", "no-name", "no-name/")
