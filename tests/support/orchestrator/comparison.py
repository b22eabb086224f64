"""Sends each request to a real kube-apiserver and to DeCube, and compares the whole responses.

Values that differ between any two servers are masked: uids, revisions, times, generated names,
allocated addresses and ports, the user, and the order of errors and warnings. The rest must be
equal, except for what `_without_known_differences` and `_comparable_causes` describe.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.examples import read_documents

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.support.orchestrator.api_servers import OwnApi, RawResponse, RealApiServer

    from decube.kube.metadata import Object

    Body = Callable[[Object], object] | object
    """A request body, or a function that makes it from the object as that server stores it."""

_HEADERS: Final = ("content-type", "retry-after", "warning")
_VARIABLE_TEXTS: Final = {
    re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"): "UID",
    # The times of the examples are in 2020.
    re.compile(r"(?!2020)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ"): "TIME",
    re.compile(r"(kube-api-access-|generated-)[a-z0-9]{5}"): r"\1",
    re.compile(r"10\.(9[6-9]|1[01]\d)\.\d+\.\d+"): "CLUSTER-IP",
    re.compile(r"(?<!\d)3[0-2]\d{3}(?!\d)"): "30000",
    re.compile(r'"(resourceVersion|continue|token)": "[^"]+"'): r'"\1": "MASKED"',
    re.compile(r"(in record \()\d+"): r"\1REVISION",
    re.compile(r'"(\d+[smhdy])+"'): '"AGE"',
    re.compile(r'"(admin|system:owner)"'): '"USER"',
}
_STABLE: Final = re.compile(r"(certificates|admissionregistration)\.k8s\.io/v1\b")
_BETA: Final = r"\g<0>beta1"
_GO_STRUCT: Final = re.compile(r"value: (null|[{\[].*[}\]])(?=: |$)")
_RULE_VALUE_TYPE: Final = re.compile(
    r'Invalid value: "(array|boolean|integer|number|object|string|)": '
)
_SHOWN_VALUE: Final = re.compile(r'^Invalid value: (("(\\.|[^"\\])*"|[-.\w]+): )?')
(_KNOWN_DIFFERENCES,) = read_documents("known_differences.yaml")


class ApiComparison:
    """Collects the differences between the responses of a real kube-apiserver and of DeCube."""

    def __init__(self, real: RealApiServer, own: OwnApi) -> None:
        self.real, self.own = real, own
        self.differences: dict[str, list[str]] = {}
        """The differences by the label of the request."""
        self.stored: list[Object] = [{}, {}]
        """The object under test in the real server, and in DeCube."""
        self.mask: Callable[[Any], Any] = lambda body: body
        self.is_beta_in_real_server = False
        """Whether the real server has the kind under test as `v1beta1`, with the same fields."""

    async def send(self, request: Request) -> tuple[RawResponse, RawResponse]:
        """Send a request to both, without comparing. A callable body gets the stored object."""
        for_real, for_own = (
            request._replace(body=request.body(item)) if callable(request.body) else request
            for item in self.stored
        )
        if not self.is_beta_in_real_server:
            return self.real.exchange(for_real), await self.own.exchange(for_own)
        beta = self.real.exchange(Request(*json.loads(_STABLE.sub(_BETA, json.dumps(for_real)))))
        expected = beta._replace(
            content=beta.content.replace(b"v1beta1", b"v1"),
            headers=[field for field in beta.headers if "v1beta1" not in field[1]],
        )
        return expected, await self.own.exchange(for_own)

    async def compare(self, label: str, request: Request) -> RawResponse:
        """Send a request to both, record how the responses differ, and return that of DeCube."""
        responses = await self.send(request)
        expected, found = (
            {
                "code": response.status,
                **{name: sorted(response.header_values(name)) for name in _HEADERS},
                "body": json.loads(response.content),
            }
            for response in responses
        )
        self.compare_values(label, expected, found)
        return responses[1]

    def compare_values(self, label: str, expected: Object, found: Object) -> None:
        """Record how two responses differ, whose JSON is in `body`."""
        expected, found = (
            _without_known_differences(_masked({**side, "body": self.mask(side["body"])}))
            for side in (expected, found)
        )
        _comparable_causes(expected["body"], found["body"])
        if expected.get("code") != found.get("code"):
            lines = [f"real {_summarize(expected)}, ours {_summarize(found)}"]
        else:
            lines = list(_describe_differences(expected, found, ""))
        if lines:
            self.differences[label] = lines

    async def read_stored(self, path: str) -> None:
        """Read the object under test from both servers."""
        responses = await self.send(Request("GET", path))
        assert [response.status for response in responses] == [200, 200], self.differences
        self.stored = [json.loads(response.content) for response in responses]


def is_known_difference(line: str) -> bool:
    """Return whether `known_differences.yaml` tolerates a line `KIND: request: difference`."""
    return any(
        re.search(pattern, line) for patterns in _KNOWN_DIFFERENCES.values() for pattern in patterns
    )


def _masked(response: Object) -> Object:
    text = json.dumps(response)
    for pattern, replacement in _VARIABLE_TEXTS.items():
        text = pattern.sub(replacement, text)
    masked: Object = json.loads(text, object_hook=_sort_managed_fields)
    return masked


def _sort_managed_fields(value: Object) -> Object:
    """Sort `managedFields` by manager, because servers sort them by time."""
    if isinstance(value.get("managedFields"), list):
        value["managedFields"].sort(
            key=lambda entry: [entry.get(key, "") for key in ("manager", "subresource")]
        )
    return value


def _without_known_differences(response: Object) -> Object:
    """Remove what DeCube leaves out of tables: descriptions of columns, and `managedFields`."""
    body = response["body"]
    if isinstance(body, dict) and body.get("kind") == "Table":
        for column in body["columnDefinitions"]:
            del column["description"]
        for row in body["rows"]:
            row["object"]["metadata"].pop("managedFields", None)
    return response


def _comparable_causes(expected: object, found: object) -> None:
    """Replace the causes of two `Invalid` errors with what must be equal, in place.

    Both must name the same fields for the same reasons. DeCube reports one problem of a value
    where Kubernetes may report several, and quotes structs in JSON instead of Go's names.
    """
    statuses = [
        body
        for body in (expected, found)
        if isinstance(body, dict) and body.get("reason") == "Invalid"
        if body.get("details", {}).get("causes")
    ]
    if len(statuses) < 2:
        return
    real, own = (_messages_by_field_and_reason(status["details"]["causes"]) for status in statuses)
    for key in real.keys() & own.keys():
        if any(map(_RULE_VALUE_TYPE.match, real[key])) and _rules(own[key]) <= _rules(real[key]):
            real[key] = own[key]
        if own[key].issubset(real[key]):
            real[key] = own[key]
    for status, causes in zip(statuses, (real, own), strict=True):
        status["message"] = status["message"].partition(" is invalid: ")[0]
        status["details"]["causes"] = {key: sorted(messages) for key, messages in causes.items()}


def _rules(messages: set[str]) -> set[str]:
    """Return the messages of CEL rules without the value, which releases show differently."""
    return {_SHOWN_VALUE.sub("", message) for message in messages}


def _messages_by_field_and_reason(causes: list[Object]) -> dict[str, set[str]]:
    messages: dict[str, set[str]] = {}
    for cause in causes:
        key = f"{cause.get('field', '')} {cause.get('reason', '').removeprefix('FieldValue')}"
        first_line = cause["message"].partition("\n")[0]  # A diff of Go structs may follow.
        messages.setdefault(key, set()).add(_GO_STRUCT.sub("value: STRUCT", first_line))
    return messages


def _summarize(response: Object) -> str:
    return f"{response['code']} {response['body'].get('message', '')}"


def _describe_differences(expected: object, found: object, path: str) -> Iterator[str]:
    if isinstance(expected, dict) and isinstance(found, dict):
        for name in sorted(expected.keys() | found.keys()):
            pair = expected.get(name, "ABSENT"), found.get(name, "ABSENT")
            yield from _describe_differences(*pair, f"{path}.{name}")
    elif isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        for index, pair in enumerate(zip(expected, found, strict=True)):
            yield from _describe_differences(*pair, f"{path}[{index}]")
    elif expected != found:
        yield f"{path}: real {json.dumps(expected)}, ours {json.dumps(found)}"
