"""`decube wait`, and the waiting that `delete`, `drain` and `rollout status` share."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple

from decube.cli.options import Output
from decube.cli.orchestrator.options import (
    Selector,
    Session,
    Targets,
    WaitingCluster,
    parse_targets,
)
from decube.cli.parsing.declarations import App, Parameter
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.progress import progress_bar
from decube.kit.errors import Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource

app = App(name="wait")
_TIMEOUT_S: Final = 30.0
_STEP: Final = re.compile(r"\.([\w-]+)|\[(\d+)\]")
Condition = Callable[[dict[str, Any] | None], bool]
"""A predicate on an object, which is None if it does not exist."""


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
    state, is_met = parse_condition(until)

    async def work(session: Session) -> None:
        waits = []
        for target in parse_targets(await session.kinds(), resources):
            namespace, names = await session.resolve(target, selector)
            waits += [
                WaitCondition(ObjectRef(target.kind, namespace, name), is_met) for name in names
            ]
        if not waits and until != "delete":
            raise NotFound("there are no such objects", hint="`decube get` shows what exists")
        met = []
        async for ref in wait_for_conditions(session, waits, state, cluster.timeout_s(_TIMEOUT_S)):
            met.append(ref.reference)
            if output in ("table", "name"):
                print_line(ref.reference + f": {state}" * (output == "table"))
        if output in ("json", "yaml"):
            print_object({"met": met, "count": len(met)}, output)

    cluster.run(work)


def parse_condition(text: str) -> tuple[str, Condition]:
    """Parse `--for` into a description and a condition. Raises `Invalid`."""
    form, equals, rest = text.partition("=")
    if text == "delete":
        return "gone", lambda obj: obj is None
    if text == "create":
        return "created", lambda obj: obj is not None
    if form == "condition" and rest:
        name, _, expected = rest.partition("=")
        return rest, _has_condition(name.lower(), (expected or "true").lower())
    if form == "jsonpath" and equals:
        path, _, expected = rest.partition("}=") if "}=" in rest else rest.partition("=")
        path, expected = path.strip("'{}"), expected.strip("'\"")
        return f"{path}={expected}", _has_field(path, expected)
    raise Invalid(
        f'--for "{text}" is not a state',
        field="for",
        hint="write condition=Ready, create, delete, or jsonpath={.status.phase}=Running",
    )


def _has_condition(name: str, expected: str) -> Condition:
    """Like kubectl's `checkCondition`: a condition of an earlier generation does not count."""

    def is_met(obj: dict[str, Any] | None) -> bool:
        match obj:  # A custom resource can have any status.
            case {"metadata": metadata, "status": {"conditions": list(conditions)} as status}:
                for entry in conditions:
                    if isinstance(entry, dict) and str(entry.get("type")).lower() == name:
                        observed = entry.get("observedGeneration", status.get("observedGeneration"))
                        if isinstance(observed, int) and observed < metadata.get("generation", 0):
                            return False
                        return str(entry.get("status")).lower() == expected
        return False

    return is_met


def _has_field(path: str, expected: str) -> Condition:
    steps = _STEP.findall(path)
    if not steps or "".join(f".{name}" if name else f"[{index}]" for name, index in steps) != path:
        raise Invalid(f'"{path}" is not a path like .status.phase or .status.ports[0]', field="for")

    def is_met(obj: dict[str, Any] | None) -> bool:
        value: Any = obj
        for name, index in steps:
            try:
                value = value[name] if name else value[int(index)]
            except (KeyError, IndexError, TypeError):
                return False
        text = str(value).lower() if isinstance(value, bool) else str(value)
        return text == expected if expected else value not in (None, "")

    return is_met


class ObjectRef(NamedTuple):
    """The resource, namespace and name of an object."""

    kind: "ApiResource"
    namespace: str
    name: str

    @property
    def reference(self) -> str:
        """The object's name with its type, as in `deployment.apps/web`."""
        return self.kind.reference(self.name)


class WaitCondition(NamedTuple):
    """An object, and the condition to wait for."""

    ref: ObjectRef
    is_met: Condition


def deletion_condition(uid: str) -> Condition:
    """Return the condition that the object with this uid was deleted or replaced."""
    return lambda obj: obj is None or obj["metadata"]["uid"] != uid


async def wait_for_conditions(
    session: Session, waits: Sequence[WaitCondition], state: str, timeout_s: float
) -> AsyncIterator[ObjectRef]:
    """Yield each object, in order, once it meets its condition. Raises `Unavailable` on timeout."""
    from decube.client.kubernetes.informer import watch_object_with_failover

    deadline_s = asyncio.get_running_loop().time() + timeout_s
    with progress_bar(f"waiting until {state}", in_bytes=False) as show:
        for index, (ref, is_met) in enumerate(waits):
            show(index, len(waits))
            versions = watch_object_with_failover(
                session.api, ref.kind.resource, ref.namespace, ref.name
            )
            try:
                async with asyncio.timeout_at(deadline_s), aclosing(versions):
                    async for obj in versions:
                        if is_met(obj):
                            break
            except NotFound:
                if not is_met(None):  # its CRD is gone, and so is the object
                    raise
            except TimeoutError as error:
                raise Unavailable(
                    f"{ref.reference} is not {state} after {timeout_s:g} s",
                    hint=f"`decube describe {ref.reference}` shows why; --timeout waits longer",
                ) from error
            yield ref
