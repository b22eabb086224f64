"""Names and ids for completion: `decube __complete`, which the completion scripts call.

It runs at each Tab. So it does not import the argument parser, waits a second at most, and prints
nothing if no server answers. Each line has a candidate and, after a tab, a description.
"""

import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from os import environ
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.client.local_token import with_local_token
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.routes import ACCESS, JOBS, LEASES, PODS, SNAPSHOTS
from decube.client.tls import ClientTls
from decube.client.tokens import with_token
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.cli.cluster.client import ManagerClient

TIMEOUT_S: Final = 1.0
_ITEMS_MAX: Final = 1000
_PAGE_ITEMS: Final = 500

FLAGS: Final = frozenset(
    {
        *("--help", "-h", "--yes", "-y", "--ignore-not-found", "--all-namespaces", "-A"),
        *("--skip-hash-check", "--force", "--dry-run", "--empty", "--replace-data", "--end-tokens"),
        *("--watch", "-w", "--show-labels", "--all", "--wait", "--no-wait", "--undo"),
        *("--ignore-daemonsets", "--delete-emptydir-data", "--ignore-later"),
    }
)
"""The options without a value of the commands below. Other options have one."""
_SHORT: Final = {"-n": "--namespace", "-c": "--config"}
_ONE, _MANY = 1, sys.maxsize
COMMANDS: Final[dict[tuple[str, ...], int]] = {
    ("pods", "get"): _ONE,
    ("pods", "update"): _ONE,
    ("pods", "delete"): _MANY,
    ("jobs", "describe"): _ONE,
    ("jobs", "delete"): _MANY,
    ("jobs", "template"): _ONE,
    ("jobs", "secrets", "list"): _ONE,
    ("jobs", "secrets", "set"): _ONE,
    ("jobs", "secrets", "remove"): _ONE,
    ("leases", "get"): _ONE,
    ("leases", "renew"): _ONE,
    ("leases", "delete"): _MANY,
    ("snapshots", "get"): _ONE,
    ("snapshots", "verify"): _ONE,
    ("snapshots", "delete"): _MANY,
    ("snapshots", "download"): _ONE,
    ("snapshots", "restore"): _ONE,
    ("access", "grant"): _ONE,
    ("access", "revoke"): _ONE,
    ("cluster", "switchover"): _ONE,
    ("cluster", "replace"): _ONE,
    ("cluster", "restore"): 0,
}
"""The number of names or ids that each command accepts."""
OBJECT_COMMANDS: Final = frozenset(
    {"get", "describe", "delete", "scale", "rollout", "wait", "drain", "events", "run", "top"}
)
"""The commands for objects of the orchestrator."""


@dataclass
class Typed:
    """The words before the cursor: complete arguments, options, and the unfinished word."""

    current: str
    arguments: list[str] = field(default_factory=list)
    options: dict[str, str] = field(default_factory=dict)
    option: str = ""
    """The option whose value is the unfinished word."""

    @classmethod
    def parse(cls, words: Sequence[str]) -> "Typed":
        """Parse the words after `decube`; the last one is unfinished and can be empty."""
        *complete, current = words or [""]
        typed = cls(current)
        for word in complete:
            if typed.option:
                typed.options[typed.option] = word
                typed.option = ""
            elif word.startswith("-"):
                name, equals, value = word.partition("=")
                name = _SHORT.get(name, name)
                if equals:
                    typed.options[name] = value
                elif name not in FLAGS:
                    typed.option = name
            else:
                typed.arguments.append(word)
        name, equals, value = current.partition("=")
        if equals and name.startswith("--") and not typed.option:
            typed.option, typed.current = name, value
        return typed

    @property
    def address(self) -> str:
        """The address of the server that the options or variables select."""
        return self.options.get("--address") or environ.get("DECUBE_ADDRESS") or DEFAULT_ADDRESS

    def client(self) -> RestClient:
        """Return a client for the server that the options or variables select."""

        def path(option: str, variable: str) -> Path | None:
            text = self.options.get(option) or environ.get(variable)
            return Path(text).expanduser() if text else None

        tls = ClientTls(
            cacert=path("--cacert", "DECUBE_CACERT"),
            cert=path("--cert", "DECUBE_CERT"),
            key_file=path("--key", "DECUBE_KEY"),
        )
        client = RestClient(self.address, TIMEOUT_S, tls)
        return with_token(client, path("--token-file", ""))


def print_candidates(arguments: Sequence[str]) -> int:
    """Print candidates for `words WORD...`, or for `bash LINE` with the quotes that bash needs."""
    form, *rest = arguments or ("words",)
    words, quote = split_line(rest[0]) if form == "bash" and rest else (list(rest), "")
    try:
        for candidate, description in candidates(words):
            if form == "bash":
                print(for_bash(candidate, words[-1], quote))
            else:
                print(f"{candidate}\t{description}" if description else candidate)
    except DecubeError:
        return 0
    return 0


def candidates(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield names and ids for the last word. Raises `DecubeError`."""
    typed = Typed.parse(words)
    if typed.arguments and typed.arguments[0] in OBJECT_COMMANDS:
        from decube.cli.orchestrator.candidates import object_candidates

        yield from object_candidates(typed)
        return
    if typed.option == "--namespace":
        namespaces = {pod["namespace"] for pod in _items(typed.client(), PODS, "*")}
        yield from ((name, "") for name in sorted(namespaces) if name.startswith(typed.current))
        return
    if typed.option == "--job-name":
        yield from (job for job in _named("jobs", typed) if job[0].startswith(typed.current))
        return
    depth = 3 if tuple(typed.arguments[:3]) in COMMANDS else 2
    command, names = tuple(typed.arguments[:depth]), typed.arguments[depth:]
    if command == ("cluster", "restore") and typed.option == "--snapshot":
        for backup in _manager(typed).call("GET", "/snapshots"):
            if backup["id"].startswith(typed.current):
                yield backup["id"], backup["created_at"]
        return
    if typed.option or typed.current.startswith("-") or len(names) >= COMMANDS.get(command, 0):
        return
    for candidate, description in _named(typed.arguments[0], typed):
        is_new = candidate not in names and description not in names
        if candidate.startswith(typed.current) and is_new and _can_be_typed(candidate):
            yield candidate, description


def _manager(typed: Typed) -> "ManagerClient":
    from decube.cli.cluster.client import find_manager

    directory = typed.options.get("--data-dir")
    found = find_manager(typed.options.get("--config", ""), Path(directory) if directory else None)
    return found.within(TIMEOUT_S)


def _named(noun: str, typed: Typed) -> Iterator[tuple[str, str]]:
    if noun == "cluster":
        for machine in _manager(typed).call("GET", "/members"):
            if machine["member_id"]:
                yield machine["name"], machine["role"]
        return
    client = typed.client()
    if noun == "access":
        roles = client.call("GET", f"{ACCESS}/clusterroles")["items"]
        names = [role["metadata"]["name"] for role in roles]
        # The others are parts of the built-in roles.
        yield from ((name, "") for name in names if ":" not in name)
        return
    if noun in ("pods", "jobs"):
        yield from _named_objects(noun, typed, client)
        return
    items = _items(client, LEASES if noun == "leases" else SNAPSHOTS)
    for item in items:
        yield item["id"], item["name"]
    names = [item["name"] for item in items if item["name"]]
    if typed.current:  # without a prefix, ids alone are enough
        yield from ((name, "") for name in dict.fromkeys(names) if names.count(name) == 1)


def _named_objects(noun: str, typed: Typed, client: RestClient) -> Iterator[tuple[str, str]]:
    if noun == "jobs":
        for job in _items(with_local_token(client), JOBS):
            yield job["name"], job["description"].partition("\n")[0]
        return
    for pod in _items(client, PODS, typed.options.get("--namespace", "default")):
        yield pod["name"], pod["status"]


def _items(client: RestClient, route: str, namespace: str = "") -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = []
    token = ""
    while len(found) < _ITEMS_MAX:
        query = {"limit": str(_PAGE_ITEMS)}
        query |= {"continue": token} if token else {}
        if namespace:
            # A standby without a primary can still list its own copy.
            query |= {"namespace": namespace, "consistency": "local"}
        page = client.call("GET", route, query=query)
        found += page[route.rpartition("/")[2]]
        token = page.get("continue") or ""
        if not token:
            break
    return found


def _can_be_typed(candidate: str) -> bool:
    return candidate.isprintable() and not candidate.startswith("-")


def split_line(line: str) -> tuple[list[str], str]:
    """Split a line of bash up to the cursor into words without `decube`, and an open quote."""
    for quote in ("", '"', "'"):
        try:
            words = shlex.split(line + quote)
        except ValueError:
            continue
        if not quote and (not line or line[-1].isspace()) and not line.endswith("\\ "):
            words.append("")
        return words[1:] or [""], quote
    return [""], ""


def for_bash(candidate: str, typed: str, quote: str) -> str:
    """Return the text that replaces the unfinished word in bash.

    Outside quotes, bash replaces only the part after the last `:` or `=`.
    """
    if quote:
        return re.sub(r'(["$`\\])', r"\\\1", candidate) if quote == '"' else candidate
    value = typed.partition("=")[2] if typed.startswith("--") else typed
    kept = max(value.rfind(":"), value.rfind("=")) + 1
    return re.sub(r"([^\w@%+=:,./-])", r"\\\1", candidate[kept:])
