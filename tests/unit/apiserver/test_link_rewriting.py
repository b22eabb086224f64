"""Links and redirects of a proxied web server stay below the path of the proxy."""

from __future__ import annotations

import gzip
from typing import Any

import pytest

from decube.apiserver.streaming.link_rewriting import (
    HTML_BYTES_MAX,
    LinkRewriter,
    LinkRewritingAsgiSender,
)

REWRITER = LinkRewriter(b"/proxy", frozenset({b"web:80"}))
HTML = (b"Content-Type", b"text/html; charset=utf-8")


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        ('<a href="/x">/x</a>', '<a href="/proxy/x">/x</a>'),
        ("<IMG alt='a > b' SRC = /x>", "<IMG alt='a > b' SRC = /proxy/x>"),
        ("<form action='http://web:80?a'>", "<form action='/proxy/?a'>"),
        (
            '<script src="/x">"<a href=/y>"</script>',
            '<script src="/proxy/x">"<a href=/y>"</script>',
        ),
        ('<a href="x"><a href="//other/x"><a href="/proxy/x"><a href>', None),
        ('<a title="href=/x"><p href="/x"><!-- <a href="/x"> -->', None),
    ],
)
def test_only_absolute_links_of_the_same_server_change(page: str, expected: str | None) -> None:
    assert REWRITER.rewrite_html(page.encode()).decode() == (expected or page)


@pytest.mark.parametrize("part", [b"<a ", b'<a b="', b"<!--", b"<a =  ", b"<script>"])
def test_unfinished_markup_takes_linear_time(part: bytes) -> None:
    """In quadratic time, this would exceed the limit of a test."""
    page = part * 50_000
    assert REWRITER.rewrite_html(page) == page


async def relay(headers: list[tuple[bytes, bytes]], *chunks: bytes) -> tuple[Any, bytes]:
    sent: list[dict[str, Any]] = []

    async def record(message: dict[str, Any]) -> None:
        sent.append(message)

    send = LinkRewritingAsgiSender(record, REWRITER).send
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    for chunk in (*chunks, b""):
        await send({"type": "http.response.body", "body": chunk, "more_body": bool(chunk)})
    return dict(sent[0]["headers"]), b"".join(message["body"] for message in sent[1:])


async def test_a_compressed_page_is_rewritten_across_chunks() -> None:
    page = gzip.compress(b'<a href="/x">')
    fields = [HTML, (b"Content-Encoding", b"gzip"), (b"Access-Control-Allow-Origin", b"*")]
    headers, body = await relay(fields, page[:5], page[5:])
    assert (list(headers), body) == ([b"content-type"], b'<a href="/proxy/x">')


async def test_a_page_above_the_limit_passes_unchanged() -> None:
    chunks = (b'<a href="/x">', b" " * HTML_BYTES_MAX, b"end")
    assert (await relay([HTML], *chunks))[1] == b"".join(chunks)
