"""`decube kv`: reads and writes the store over the etcd API, like etcdctl.

Keys and values are bytes. JSON has them as text, or as `key_base64` and `value_base64` if they are
not UTF-8.
"""

import asyncio
from functools import partial
from typing import Annotated, Any

from cyclopts import App, Parameter

from decube.cli.arguments import BYTES, COUNT, to_printable_line
from decube.cli.kv.lease import app as lease_app
from decube.cli.kv.login import run_with_login_or_port
from decube.cli.kv.maintenance import alarm_app, compact
from decube.cli.kv.output import (
    KvOutput,
    PrintKvOutput,
    key_value_to_json,
    print_event_header,
    print_events,
    print_key_values,
)
from decube.cli.kv.rest_reads import list_keys, read_key, sees_all_keys
from decube.cli.kv.target import EtcdTarget, parse_lease_id, revision_hints, run_with_store
from decube.cli.options import Consistency
from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import read_input
from decube.cli.terminal.output import print_line, print_object
from decube.client.rest import RestClient
from decube.client.routes import KEY_RANGE
from decube.kit.errors import Denied, Invalid, NotFound
from decube.kit.text import escape_bytes, unescape_bytes
from decube.store.protocol import Store
from decube.store.types import (
    NO_LEASE,
    Delete,
    DeleteResult,
    KeyRange,
    KeyValue,
    Operation,
    Put,
    PutResult,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    WatchRequest,
    lease_not_found_error,
)

app = App(name="kv", help="Read and write the store over the etcd API.", version_flags=[])
app.command(lease_app)
app.command(compact)
app.command(alarm_app)
Key = Annotated[bytes, BYTES]
End = Annotated[bytes, BYTES, Parameter(help="The end of a range, which is not included.")]
PrevKv = Annotated[bool, Parameter(negative=(), help="Also print the previous value.")]
Rev = Annotated[int, COUNT, Parameter(help="A revision of the store.")]
_PAGE_KEYS = 1000
_OLD_REVISION_HINT = "give a later --rev, or none to read the latest revision"
_COMPACTED_PAGE_HINT = "the store was compacted between two pages: run the command again"
_COMPACTED_HINT = (
    "these changes are not in the history any more: read the keys with `decube kv get -o json`, "
    "then watch with --rev from the revision after the printed one"
)
_ALL_KEYS_HINT = "an administrator's certificate (--cert and --key) reads all keys"
Prefix = Annotated[bool, Parameter(negative=(), help="All keys that start with KEY.")]
FromKey = Annotated[bool, Parameter(negative=(), help="KEY and all keys after it.")]
Escaped = Annotated[
    bool,
    Parameter(
        negative=(),
        help=r"Read \xNN in KEY and END as a byte, and \x5c as a backslash. Messages print keys in "
        "this form if a shell cannot pass them.",
    ),
]


@app.command
def put(
    key: Key,
    value: Annotated[bytes | None, BYTES, Parameter(allow_leading_hyphen=True)] = None,
    /,
    *,
    lease: Annotated[str, Parameter(help="Attach this lease (hexadecimal).")] = "",
    prev_kv: PrevKv = False,
    target: EtcdTarget = EtcdTarget(),
    output: KvOutput = "simple",
) -> None:
    """Write a key. Without VALUE, the value is read from standard input.

    For example:

        decube kv put greeting hello
        decube kv put config < config.json
    """
    content = read_input() if value is None else value
    attached = parse_lease_id(lease) if lease else NO_LEASE
    operation = Put(key, content, attached, prev_kv=prev_kv)
    try:
        result = _execute_operation(target, operation)
    except NotFound:  # etcd's message does not name the lease
        raise lease_not_found_error(attached) from None
    if not isinstance(result, PutResult):
        raise TypeError(result)
    if output in ("json", "yaml"):
        previous = key_value_to_json(result.previous) if result.previous else None
        print_object({"revision": result.revision, "previous": previous}, output)
        return
    print_line("OK")
    if result.previous:
        print_key_values([result.previous], output)


@app.command
def get(
    key: Key,
    end: End = b"",
    /,
    *,
    prefix: Prefix = False,
    from_key: FromKey = False,
    escaped: Escaped = False,
    rev: Rev = 0,
    limit: Annotated[int, COUNT, Parameter(help="The maximum number of keys; 0 prints all.")] = 0,
    keys_only: Annotated[bool, Parameter(negative=(), help="Print only keys, one a line.")] = False,
    count_only: Annotated[
        bool, Parameter(negative=(), help="Print only the number of keys.")
    ] = False,
    consistency: Consistency = "strong",
    target: EtcdTarget = EtcdTarget(),
    output: PrintKvOutput = "simple",
) -> None:
    """Read a key or a range of keys. Exit code 3 if a single key does not exist.

    A login is enough to read one key, and to list or count the keys of a prefix.

    For example:

        decube kv get greeting
        decube kv get --prefix /shop/ --keys-only
        decube kv get greeting --rev 5 -o json
    """
    keys = key_range(key, end, prefix=prefix, from_key=from_key, escaped=escaped)
    first = RangeRequest(
        range=keys,
        limit=min(limit, _PAGE_KEYS) if limit else _PAGE_KEYS,
        revision=Revision(rev),
        keys_only=keys_only,
        count_only=count_only,
        serializable=consistency == "local",
    )
    with_values = not (keys_only or count_only or output == "name")

    def with_port() -> RangeResult:
        return asyncio.run(_read_visible_keys(target, first, limit))

    def with_login(client: RestClient) -> RangeResult:
        if not sees_all_keys(client):
            return with_port()
        if not prefix:
            return read_key(client, keys.key, rev, with_value=with_values)
        start = unescape_bytes(key) if escaped else key
        return list_keys(client, start, rev, 0 if count_only else limit)

    has_route = consistency == "strong" and (not with_values if prefix else not keys.end)
    with revision_hints(compacted=_OLD_REVISION_HINT if rev else _COMPACTED_PAGE_HINT):
        result = run_with_login_or_port(target, with_login, with_port) if has_route else with_port()
    if count_only:
        print_line(str(result.count))
        return
    if not result.kvs and not keys.end:
        name = to_printable_line(key)
        if rev:
            raise NotFound(
                f"there is no key {name} at revision {rev}",
                hint="leave out --rev to read the latest revision",
            )
        raise NotFound(f"there is no key {name}", hint="--prefix reads all keys that start with it")
    print_key_values(result.kvs, output, keys_only=keys_only, revision=result.revision)


@app.command(name="del")
def delete(
    key: Key,
    end: End = b"",
    /,
    *,
    prefix: Prefix = False,
    from_key: FromKey = False,
    escaped: Escaped = False,
    prev_kv: PrevKv = False,
    target: EtcdTarget = EtcdTarget(),
    output: KvOutput = "simple",
) -> None:
    r"""Delete a key or a range of keys in one revision, and print their number.

    For example:

        decube kv del greeting
        decube kv del --prefix jobs/
        decube kv del --escaped '/decube/pods/default/\xff'
    """
    keys = key_range(key, end, prefix=prefix, from_key=from_key, escaped=escaped)

    def with_port() -> object:
        return _execute_operation(target, Delete(keys, prev_kv=prev_kv))

    def with_login(client: RestClient) -> object:
        query = {"key": escape_bytes(keys.key), "end": escape_bytes(keys.end)}
        response = client.call("DELETE", KEY_RANGE, query=query)
        return DeleteResult(response["revision"], response["deleted"])

    result = with_port() if prev_kv else run_with_login_or_port(target, with_login, with_port)
    if not isinstance(result, DeleteResult):
        raise TypeError(result)
    if output in ("json", "yaml"):
        previous = [key_value_to_json(kv) for kv in result.previous]
        deleted = {"revision": result.revision, "deleted": result.deleted, "previous": previous}
        print_object(deleted, output)
        return
    print_line(str(result.deleted))
    print_key_values(result.previous, output)


@app.command
def watch(
    key: Key,
    end: End = b"",
    /,
    *,
    prefix: Prefix = False,
    from_key: FromKey = False,
    escaped: Escaped = False,
    rev: Annotated[int, COUNT, Parameter(help="The first revision to print.")] = 0,
    prev_kv: PrevKv = False,
    target: EtcdTarget = EtcdTarget(),
    output: PrintKvOutput = "simple",
) -> None:
    """Print changes as they happen, until Ctrl-C, also after a broken connection.

    For example:

        decube kv watch greeting
        decube kv watch --prefix /shop/ -o json
    """
    request = WatchRequest(
        range=key_range(key, end, prefix=prefix, from_key=from_key, escaped=escaped),
        start_revision=Revision(rev),
        prev_kv=prev_kv,
    )

    async def print_changes(store: Store) -> None:
        async with store.watch(request) as batches:
            print_event_header(output)
            async for batch in batches:
                print_events(batch.events, output)

    with revision_hints(compacted=_COMPACTED_HINT):
        asyncio.run(run_with_store(target, print_changes, needs_all_keys=False))


def _execute_operation(target: EtcdTarget, operation: Operation) -> Any:  # noqa: ANN401 - the caller checks
    async def run(store: Store) -> Any:  # noqa: ANN401
        return (await store.txn(Txn(success=(operation,)))).results[0]

    return asyncio.run(run_with_store(target, run))


async def _read_visible_keys(target: EtcdTarget, request: RangeRequest, limit: int) -> RangeResult:
    """Read a range, with a warning if the store leaves out protected keys."""
    read = partial(_read_range_in_pages, request=request, limit=limit)
    try:
        return await run_with_store(target, read)
    except Denied:
        result = await run_with_store(target, read, needs_all_keys=False)
    report("warning: protected keys below /decube/ are left out", _ALL_KEYS_HINT)
    return result


async def _read_range_in_pages(store: Store, request: RangeRequest, limit: int) -> RangeResult:
    """Read a range in pages at one revision, so that no single message is large."""
    page = await store.range(request)
    total = page.count
    pairs: list[KeyValue] = list(page.kvs)
    pinned = request.revision or page.revision
    while page.more and (not limit or len(pairs) < limit):
        after = pairs[-1].key + b"\0"
        page = await store.range(
            RangeRequest(
                range=KeyRange(after, request.range.end),
                limit=min(_PAGE_KEYS, limit - len(pairs)) if limit else _PAGE_KEYS,
                revision=Revision(pinned),
                keys_only=request.keys_only,
                serializable=request.serializable,
            )
        )
        pairs += page.kvs
    return RangeResult(Revision(pinned), tuple(pairs), total, page.more)


def key_range(
    key: bytes, end: bytes, *, prefix: bool, from_key: bool, escaped: bool = False
) -> KeyRange:
    """Return the selected key range. Raises `Invalid` for conflicting options."""
    if sum((bool(end), prefix, from_key)) > 1:
        raise Invalid("give only one of END, --prefix and --from-key", field="key")
    if escaped:
        key, end = unescape_bytes(key), unescape_bytes(end)
    if prefix:
        return KeyRange.prefix(key)
    if from_key:
        return KeyRange(key or b"\0", b"\0")
    if not key:
        raise Invalid("the key is empty; `--prefix ''` selects all keys", field="key")
    return KeyRange(key, end)
