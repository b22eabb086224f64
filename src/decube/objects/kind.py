"""Kinds of objects: their types, rules, and where their objects are stored.

    /decube/<resource>/<namespace>/<name>                         DeCube's own kinds
    /decube/kubernetes/<group or core>/<resource>/[<namespace>/]<name>    Kubernetes' kinds

Cluster-wide kinds have no namespace in their keys.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.kit.errors import Invalid
from decube.kit.text import escape_bytes
from decube.model.names import Name, Namespace, validate_name, validate_namespace
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.model.metadata import Resource

ROOT = "/decube/"
"""Never `/registry/`: that prefix belongs to a kube-apiserver that may share the store."""


class ApiKind(NamedTuple):
    """A kind's name in Kubernetes' API: group ("" is the core group), version and kind."""

    group: str
    version: str
    kind: str

    @property
    def api_version(self) -> str:
        """The `apiVersion` of its objects, such as `v1` or `apps/v1`."""
        return f"{self.group}/{self.version}" if self.group else self.version


@dataclass(frozen=True, slots=True)
class Kind[T: "Resource"]:
    """One kind of object: `resource` names it in keys and URLs (plural), `noun` in messages.

    `type` can be constructed from `metadata` alone. `check` raises `Invalid` when an object breaks
    a rule of the kind. `fields` are those by which a list may be filtered. With `api`, stored
    objects contain `apiVersion` and `kind`. `root` is the start of all keys, and follows from the
    rest unless it is given. `validate_name` returns a valid name or raises `Invalid`.

    Objects of a cluster-wide kind with `namespace_of` can still belong to a namespace, which that
    derives from their content. It is stored in their metadata.
    """

    resource: str
    noun: str
    type: type[T]
    check: Callable[[T], None]
    fields: Mapping[str, Callable[[T], str]] = field(default_factory=dict)
    api: ApiKind | None = None
    is_namespaced: bool = True
    root: str = ""
    check_name: Callable[[str], Name] = validate_name
    namespace_of: Callable[[T], Namespace] | None = None

    def __post_init__(self) -> None:
        """Derive `root`."""
        if self.root:
            return
        group = "" if self.api is None else f"kubernetes/{self.api.group or 'core'}/"
        object.__setattr__(self, "root", f"{ROOT}{group}{self.resource}/")

    def key(self, namespace: Namespace, name: Name) -> bytes:
        """Return the key of one object."""
        scope = f"{namespace}/" if self.is_namespaced else ""
        return f"{self.root}{scope}{name}".encode()

    def checked_key(self, namespace: str, name: str) -> bytes:
        """Return the key of one object. Raises `Invalid` for names that no object can have."""
        if self.is_namespaced:
            return self.key(validate_namespace(namespace), self.check_name(name))
        if namespace:
            raise Invalid(
                f"{self.resource} have no namespace: leave out {namespace}", field="namespace"
            )
        return self.key(Namespace(""), self.check_name(name))

    def prefix(self, namespace: Namespace | None = None) -> bytes:
        """Return the key prefix of a namespace, or of the whole kind."""
        scope = f"{namespace}/" if namespace else ""
        return f"{self.root}{scope}".encode()

    def scope(self, namespace: Namespace | None = None) -> KeyRange:
        """Return the key range of a namespace, or of the whole kind."""
        return KeyRange.prefix(self.prefix(namespace))

    def with_namespace(self, item: T) -> T:
        """Return an object with the namespace that `namespace_of` derives for it."""
        if not self.namespace_of or (own := self.namespace_of(item)) == item.metadata.namespace:
            return item
        return replace(item, metadata=replace(item.metadata, namespace=own))

    def has(self, item: T, fields: Mapping[str, str]) -> bool:
        """Return whether an object matches a field selector."""
        return all(self.fields[name](item) == value for name, value in fields.items())

    def title(self, namespace: str, name: str) -> str:
        """Return an object's kind, namespace and name, for messages."""
        return f"{self.noun} {namespace}/{name}" if self.is_namespaced else f"{self.noun} {name}"

    def short_key(self, key: bytes) -> str:
        """Return a key without the kind's root: `NAMESPACE/NAME` for readable keys."""
        return escape_bytes(key[len(self.root) :])

    def identity(self, key: bytes) -> tuple[Namespace, Name]:
        """Split a key into namespace and name; they are empty for a key of another kind."""
        path = key[len(self.root) :].decode(errors="replace")
        if not self.is_namespaced:
            return Namespace(""), Name(path)
        namespace, _, name = path.partition("/")
        return Namespace(namespace), Name(name)
