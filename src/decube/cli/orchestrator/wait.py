"""`decube wait`, and the waiting that `delete`, `drain` and `rollout status` share."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import (
    Selector,
    Session,
    Targets,
    WaitingCluster,
    parse_targets,
)
from decube.cli.kubernetes.references import ObjectRef
from decube.cli.options import Output
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list
from decube.cli.terminal.progress import progress_bar
from decube.cli.terminal.table import escape_controls, truncate
from decube.kit.errors import Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    pass

app = App(name="wait", version_flags=[])
_TIMEOUT_S: Final = 30.0
_VALUE_WIDTH_MAX: Final = 200
_STEP: Final = re.compile(r"\.([\w-]+)|\[(\d+)\]")
Condition = Callable[[dict[str, Any] | None], bool]
"""A predicate on an object, which is None if it does not exist."""
Describer = Callable[[dict[str, Any]], str]
"""Says what an object has instead of the awaited state."""


@app.default
def wait(
    *resources: Targets,
    until: Annotated[
        str,
        Parameter(
            name="--for",
            help="condition=NAME, condition=NAME=false, create, delete, or jsonpath={.PATH}=VALUE.",
        ),
    ],
    selector: Selector = "",
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Wait until objects meet a condition, by default for at most 30 seconds.

    For example:

        decube wait pod/web --for condition=Ready
        decube wait job/import --for condition=Complete --timeout 10m
        decube wait pods -l app=web --for delete
        decube wait pod/web --for 'jsonpath={.status.phase}=Running'
    """
    state, is_met, describe = parse_condition(until)

    async def work(session: Session) -> None:
        waits = []
        for target in parse_targets(await session.kinds(), resources):
            namespace = session.namespace_of(target.kind)
            listed = [] if target.names else await session.list_objects(target.kind, selector)
            was_met = {obj["metadata"]["name"]: is_met(obj) for obj in listed}
            for name in target.names or was_met:
                ref = ObjectRef(target.kind, namespace, name)
                waits.append(WaitCondition(ref, is_met, describe, was_met.get(name, False)))
        if not waits and until != "delete":
            raise NotFound("there are no such objects", hint="`decube get` shows what exists")
        met = []
        async for ref in wait_for_conditions(session, waits, state, cluster.timeout_s(_TIMEOUT_S)):
            met.append(ref.reference)
            if output in ("table", "name"):
                print_line(ref.reference + f": {state}" * (output == "table"))
        if output in ("json", "yaml"):
            print_list("met", met, output)

    cluster.run(work)


def parse_condition(text: str) -> tuple[str, Condition, Describer]:
    """Parse `--for` into the name of a state, its condition and describer. Raises `Invalid`."""
    form, equals, rest = text.partition("=")
    if text == "delete":
        return "gone", lambda obj: obj is None, _describe_deletion
    if text == "create":
        return "created", lambda obj: obj is not None, _describe_deletion
    if form == "condition" and rest:
        name, _, expected = rest.partition("=")
        return (
            rest,
            _has_condition(name.lower(), (expected or "true").lower()),
            _describe_conditions,
        )
    if form == "jsonpath" and equals:
        path, has_value, expected = rest.partition("}=" if "}=" in rest else "=")
        path, expected = path.strip("'{}"), expected.strip("'\"")
        if has_value and not expected:
            hint = "without `=`, it waits for any value"
            raise Invalid(f'--for "{text}" has an empty value', field="for", hint=hint)
        return f"{path}={expected}", *_has_field(path, expected)
    raise Invalid(
        f'--for "{text}" is not a state',
        field="for",
        hint="write condition=Ready, create, delete, or jsonpath={.status.phase}=Running",
    )


def _has_condition(name: str, expected: str) -> Condition:
    """Like kubectl's `checkCondition`: a condition of an earlier generation does not count."""

    def is_met(obj: dict[str, Any] | None) -> bool:
        for entry, is_current in _conditions_of(obj):
            if str(entry.get("type")).lower() == name:
                return is_current and str(entry.get("status")).lower() == expected
        return False

    return is_met


def _conditions_of(obj: dict[str, Any] | None) -> Iterator[tuple[dict[str, Any], bool]]:
    """Yield each condition, and whether it is about the current generation."""
    match obj:  # A custom resource can have any status.
        case {"metadata": metadata, "status": {"conditions": list(conditions)} as status}:
            for entry in conditions:
                if isinstance(entry, dict):
                    observed = entry.get("observedGeneration", status.get("observedGeneration"))
                    generation = metadata.get("generation", 0)
                    yield entry, not isinstance(observed, int) or observed >= generation


def _describe_conditions(obj: dict[str, Any]) -> str:
    texts = []
    for entry, is_current in _conditions_of(obj):
        notes = ", ".join(
            filter(None, (str(entry.get("reason") or ""), "outdated" * (not is_current)))
        )
        texts.append(f"{entry.get('type')}={entry.get('status')}" + f" ({notes})" * bool(notes))
    return f"it has {', '.join(texts) or 'no conditions'}"


def _describe_deletion(obj: dict[str, Any]) -> str:
    metadata = obj["metadata"]
    if not metadata.get("deletionTimestamp"):
        return "it is not being deleted"
    finalizers = ", ".join(metadata.get("finalizers") or ())
    return f"it waits for the finalizers {finalizers}" if finalizers else "it is terminating"


def _has_field(path: str, expected: str) -> tuple[Condition, Describer]:
    steps = _STEP.findall(path)
    if not steps or "".join(f".{name}" if name else f"[{index}]" for name, index in steps) != path:
        raise Invalid(f'"{path}" is not a path like .status.phase or .status.ports[0]', field="for")

    def read(value: Any) -> str:  # noqa: ANN401 - what JSON holds
        for name, index in steps:
            try:
                value = value[name] if name else value[int(index)]
            except KeyError, IndexError, TypeError:
                return ""
        if value is None:
            return ""
        return str(value).lower() if isinstance(value, bool) else str(value)

    def describe(obj: dict[str, Any]) -> str:
        is_secret = obj["kind"] == "Secret" and not path.startswith(".metadata")
        if text := read(obj):
            return f"{path} " + (
                "differs" if is_secret else f"is {truncate(text, _VALUE_WIDTH_MAX)}"
            )
        return f"{path} is not set"

    return lambda obj: read(obj) == expected if expected else bool(read(obj)), describe


class WaitCondition(NamedTuple):
    """An object, and the condition to wait for."""

    ref: ObjectRef
    is_met: Condition
    describe: Describer = _describe_deletion
    was_met: bool = False
    """Whether the object met it in a list, which is outdated after a wait for another object."""


def deletion_condition(uid: str) -> Condition:
    """Return the condition that the object with this uid was deleted or replaced."""
    return lambda obj: obj is None or obj["metadata"]["uid"] != uid


async def wait_for_conditions(
    session: Session, waits: Sequence[WaitCondition], state: str, timeout_s: float
) -> AsyncIterator[ObjectRef]:
    """Yield each object, in order, once it meets its condition. Raises `Unavailable` on timeout."""
    from decube.client.kubernetes.informer import watch_object
    from decube.client.kubernetes.reconnection import Reconnector

    deadline_s = asyncio.get_running_loop().time() + timeout_s
    reconnector = Reconnector(session.api, report)
    has_waited = False
    with progress_bar(f"waiting until {state}", in_bytes=False) as show:
        for index, (ref, is_met, describe, was_met) in enumerate(waits):
            show(index, len(waits))
            if was_met and not has_waited:
                yield ref
                continue
            has_waited = True
            versions = watch_object(
                session.api, ref.kind.resource, ref.namespace, ref.name, reconnector
            )
            seen = "it could not be read"
            try:
                async with asyncio.timeout_at(deadline_s), aclosing(versions):
                    async for obj in versions:
                        if is_met(obj):
                            break
                        seen = "it does not exist" if obj is None else describe(obj)
            except NotFound:
                if not is_met(None):  # its CRD is gone, and so is the object
                    raise
            except TimeoutError as error:
                hint = f"`decube describe {ref.reference}` shows why; --timeout waits longer"
                if outage := reconnector.current_outage:
                    hint = f"that was before the server became unavailable: {outage.message}"
                message = f"{ref.reference} is not {state} after {timeout_s:g} s: {seen}"
                raise Unavailable(escape_controls(message), hint=hint) from error
            yield ref
