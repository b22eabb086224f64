"""Listing, lookup, printing and deletion for REST resources such as pods, leases and snapshots.

`-o name` prints `resource/identity`, and every command accepts this form as well. An object that is
identified by an id can also be given by its name, if that is unique.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

from decube.cli.terminal.errors import report
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.client.rest import RestClient
from decube.kit.errors import Denied, Invalid, NotFound
from decube.kit.text import count_of

Object = dict[str, Any]
_IDS_SHOWN_MAX = 5
_PAGE_ITEMS: Final = 500
_UNREADABLE_NAMES_MAX: Final = 3


@dataclass
class Listing:
    """The items of a list, with the count and the first names of unreadable objects."""

    items: list[dict[str, Any]] = field(default_factory=list)
    unreadable: int = 0
    unreadable_names: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class RestResource:
    """A resource of DeCube's REST API, and how the command line shows it.

    `identity` is the identifying field, `form` an example of it, and `id_pattern` matches ids if
    objects also have names. `row` formats a table row; `key_prefix` starts the objects' store keys.
    With `is_distributed`, each server has its own objects, and lists omit those of failed ones.
    `check_identity` raises `Invalid` for what the server would reject as malformed.
    """

    name: str
    route: str
    identity: str
    form: str
    columns: Columns
    row: Callable[[Object], Sequence[str]]
    key_prefix: str = ""
    id_pattern: str = ""
    is_distributed: bool = False
    check_identity: Callable[[str], object] = str

    def parse(self, argument: str) -> str:
        """Return the name or id in an argument like `web` or `pod/web`. Raises `Invalid`."""
        identity = argument.removeprefix(f"{self.name}/")
        if not identity or "/" in identity:
            raise Invalid(
                f'"{argument}" is not the {self.identity} of a {self.name}: '
                f"write {self.form} or {self.name}/{self.form}",
                field=self.name,
            )
        return identity

    def parse_all(self, arguments: Sequence[str]) -> list[str]:
        """Parse a non-empty list of arguments like `parse`. Raises `Invalid`.

        The server rejects a malformed one only after a command has acted on those before it.
        """
        if not arguments:
            raise Invalid(f"name at least one {self.name}", field=self.name)
        identities = [self.parse(argument) for argument in arguments]
        for identity in identities:
            self.check_identity(identity.rpartition("/")[2])
        return identities

    def find_id(self, client: RestClient, argument: str) -> str:
        """Return the id of the object with this id or name. Raises `Invalid` and `NotFound`."""
        identity = argument.removeprefix(f"{self.name}/")
        if not identity or re.fullmatch(self.id_pattern, identity):
            return self.parse(identity)
        listing = read_all_pages(client, self.route, {})
        ids = [obj[self.identity] for obj in listing.items if obj["name"] == identity]
        if len(ids) == 1:
            return str(ids[0])
        if not ids:
            self.parse(identity)
            unreadable = f"; {listing.unreadable} cannot be read" if listing.unreadable else ""
            raise NotFound(
                f'no {self.name} has the id or name "{identity}"{unreadable}',
                hint=self.explain_absence(client, identity)
                or f"`decube {self.name}s list` shows ids and names",
            )
        more = ", ..." if len(ids) > _IDS_SHOWN_MAX else ""
        raise Invalid(
            f'{len(ids)} {self.name}s have the name "{identity}"',
            field=self.name,
            hint=f"use an id: {', '.join(ids[:_IDS_SHOWN_MAX])}{more}",
        )

    def explain_absence(self, client: RestClient, identity: str) -> str:
        """Return the server's hint for a missing object, or "". Raises `Unavailable` if unsure."""
        try:
            if self.is_distributed:
                client.call("GET", self.path(identity))
        except (NotFound, Denied, Invalid) as error:
            return str(error.details.get("hint", "")) if isinstance(error, NotFound) else ""
        return ""

    def find_ids(
        self, client: RestClient, arguments: Sequence[str]
    ) -> tuple[dict[str, str], list[str]]:
        """Return the ids with the names given for them ("" for an id), and the unknown names."""
        if not arguments:
            raise Invalid(f"name at least one {self.name}", field=self.name)
        ids, missing = {}, []
        for argument in arguments:
            try:
                identity = self.find_id(client, argument)
            except NotFound:
                if len(arguments) > 1:  # A single one changes nothing, and keeps its exit code 3.
                    self.check_identity(self.parse(argument))
                missing.append(argument)
            else:
                ids[identity] = "" if argument.endswith(identity) else argument
        return ids, missing

    def path(self, argument: str) -> str:
        """Return the route of one object. Raises `Invalid`."""
        return f"{self.route}/{quote(self.parse(argument), safe='')}"

    def print_listing(self, listing: Listing, output: OutputFormat) -> None:
        """Print a list, and report on stderr how many objects the server could not read."""
        if output in ("json", "yaml"):
            body = {f"{self.name}s": listing.items, "count": len(listing.items)}
            print_object({**body, "unreadable": listing.unreadable}, output)
        else:
            self._print_lines(listing.items, output)
        if listing.unreadable:
            count = count_of(listing.unreadable, self.name)
            verb = "is" if listing.unreadable == 1 else "are"
            report(
                f"{count} could not be read and {verb} not listed",
                f"the server's log has the cause; {self._removal_hint(listing)}",
            )

    def _removal_hint(self, listing: Listing) -> str:
        """Return how to delete unreadable objects. If one name needs escapes, all get them."""
        if not self.key_prefix:
            return f"`decube {self.name}s delete ID` removes one that you do not need"
        names = listing.unreadable_names
        option = " --escaped" if any(r"\x" in name for name in names) else ""
        keys = ", ".join(shlex.quote(self.key_prefix + name) for name in names)
        if (more := listing.unreadable - len(names)) > 0:
            keys = f"{keys} or {more} more" if keys else f"one that starts with {self.key_prefix}"
        return (
            f"`decube kv get{option} -o json KEY` shows the data and `decube kv del{option} KEY` "
            f"deletes it, where KEY is {keys}"
        )

    def print_item(self, obj: Object, output: OutputFormat) -> None:
        """Print one object."""
        if output in ("json", "yaml"):
            print_object(obj, output)
        else:
            self._print_lines([obj], output)

    def _print_lines(self, objects: Sequence[Object], output: OutputFormat) -> None:
        if output == "name":
            for obj in objects:
                print_line(f"{self.name}/{obj[self.identity]}")
        else:
            print_table(self.columns, [self.row(obj) for obj in objects])

    def print_done(self, obj: Object, verb: str, output: OutputFormat) -> None:
        """Print `pod/web created` for table output, or else the object itself."""
        if output == "table":
            print_line(f"{self.name}/{obj[self.identity]} {verb}")
        else:
            self.print_item(obj, output)

    def delete(self, client: RestClient, argument: str) -> bool:
        """Delete one object, and return whether it existed."""
        return bool(client.call("DELETE", self.path(argument))["deleted"])

    def delete_each(
        self,
        identities: Iterable[str],
        delete: Callable[[str], bool],
        *,
        ignore_not_found: bool,
        output: OutputFormat = "table",
        scope: str = "",
        missing: Iterable[str] = (),
        explain: Callable[[str], str] = lambda _: "",
    ) -> None:
        """Delete objects and print each. Raises `NotFound` at the end if any did not exist."""
        deleted, missing = [], list(missing)
        for identity in identities:
            if not delete(identity):
                missing.append(identity)
                continue
            deleted.append(identity)
            if output in ("table", "name"):
                verb = " deleted" if output == "table" else ""
                print_line(f"{self.name}/{identity}{verb}")
        if output in ("json", "yaml"):
            print_object({"deleted": deleted, "not_found": missing}, output)
        if missing and not ignore_not_found:
            details = {"hint": hint} if (hint := explain(missing[0])) else {}
            raise NotFound(f"no such {self.name}{scope}: {', '.join(missing)}", **details)


def read_all_pages(client: RestClient, path: str, query: dict[str, str], limit: int = 0) -> Listing:
    """Read all items of a list, or at most `limit` if it is not 0."""
    items = path.rpartition("/")[2]  # the response's field is the route's last segment
    listing = Listing()
    remaining = limit
    token = ""
    while True:
        page_size = min(remaining, _PAGE_ITEMS) if limit else _PAGE_ITEMS
        page_query = {**query, "limit": str(page_size)}
        page = client.call(
            "GET", path, query={**page_query, "continue": token} if token else page_query
        )
        listing.items += page[items]
        listing.unreadable += page.get("unreadable", 0)
        names = listing.unreadable_names
        names += page.get("unreadable_names", [])[: _UNREADABLE_NAMES_MAX - len(names)]
        remaining -= len(page[items])
        token = page.get("continue") or ""
        if not token or (limit and remaining <= 0):
            return listing
