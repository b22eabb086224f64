"""Jobs and runs as the Kubernetes API shows them. Neither part imports the other."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

from decube.model.selector import EVERYTHING, Selector

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping, Sequence

JobResource = Literal["jobs", "runs"]
"""The resources of the API of jobs, as roles name them."""
Document = dict[str, Any]
"""An object without `apiVersion` and `kind`. Its names are short, and it has no secret values."""


class Scope(NamedTuple):
    """The objects of a request. `namespace` is "" for the global ones, and `*` for all teams'.

    `labels` and `fields`, by path, only save work: the caller applies its selectors to the result.
    """

    resource: JobResource
    namespace: str
    labels: Selector = EVERYTHING
    fields: Mapping[str, str] = {}


class DocumentPage(NamedTuple):
    """A page of a list. A watch from `revision` misses no change of it."""

    documents: Sequence[Document]
    revision: int
    continue_token: str = ""


class Change(NamedTuple):
    """An object before and after a revision; None if it did not exist."""

    revision: int
    before: Document | None
    after: Document | None


class JobResources(Protocol):
    """Reads jobs and runs. The caller authorizes. All methods raise `DecubeError`."""

    @property
    def is_only_for_administrators(self) -> bool:
        """Whether roles do not apply to jobs, because access control is off."""
        ...

    def schema(self, resource: JobResource) -> dict[str, Any]:
        """Return the structural schema of a resource."""
        ...

    async def get(self, scope: Scope, name: str) -> Document | None:
        """Read an object; None if the scope has none of that name."""
        ...

    async def list(self, scope: Scope, limit: int, continue_token: str) -> DocumentPage:
        """Read a page. One with fewer objects than `limit` can still have a successor."""
        ...

    def watch(self, scope: Scope, revision: int) -> AsyncGenerator[Change]:
        """Yield the changes after a revision. One without objects only reports progress."""
        ...
