"""What was prepared while access control was off, when everybody could prepare it.

`decube access init` names it, because it becomes valid then. It also names the executors, which
then need tokens.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.cli.access.policies import Kind, all_policies
from decube.cli.failures import report
from decube.cli.paging import read_list
from decube.client.local_token import with_local_token
from decube.client.routes import ACCESS, EXECUTORS, TOKENS
from decube.kit.errors import Denied, Unauthenticated, Unimplemented

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.client.rest import RestClient

_NAMED_MAX: Final = 10
# Every user may ask these groups about its own permissions, and use signed tokens.
_QUESTIONS: Final = {"authentication.k8s.io", "authorization.k8s.io"}
_OF_EVERY_USER: Final = {"signedtokens", "signedtokens/verify"}


def report_earlier(client: RestClient) -> None:
    """Name the tokens and grants that exist, and what is allowed without a token."""
    from decube.access.users import ANONYMOUS, UNAUTHENTICATED

    users = [token["user"] for token in read_list(client, TOKENS, {}).items]
    if users:
        report(
            f"tokens from before become valid, for {_first(sorted(set(users)))}",
            "`decube access tokens list` shows them, `decube access tokens revoke` ends them",
        )
    grants = list(_grants(client))
    if grants:
        report(
            f"grants from before become valid: {_first(grants)}",
            "`decube access get clusterrolebindings` and `rolebindings` show them, `decube access "
            "delete` ends them",
        )
    anybody = {"user": ANONYMOUS.name, "group": UNAUTHENTICATED}
    rules = client.call("GET", f"{ACCESS}/rules", query=anybody)["rules"]
    open_to_all = sorted(
        {
            resource
            for rule in rules
            if not _QUESTIONS.issuperset(rule.get("apiGroups", ()))
            for resource in rule.get("resources", ())
            if resource not in _OF_EVERY_USER
        }
    )
    if open_to_all:
        report(
            f"everybody keeps access to {', '.join(open_to_all)}, also without a token",
            "a role or binding for system:unauthenticated or system:authenticated allows it",
        )


def report_executors(client: RestClient) -> None:
    """Name the connected executors, whose jobs end if they are refused."""
    found = _executors(client)
    if found:
        report(
            f"connected executors without their own token lose their jobs: {_first(found)}",
            "create each token first with `decube access tokens create --executor NAME`, and start "
            "the executor again with it",
        )


def _executors(client: RestClient) -> list[str]:
    """Return the names of the executors, none if only another user may know them."""
    own = client.token
    try:
        with_local_token(client)
        return [one["name"] for one in client.call("GET", EXECUTORS)["executors"]]
    except (Denied, Unauthenticated, Unimplemented):
        return []
    finally:
        client.token = own


def _first(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
    return "; ".join(names[:_NAMED_MAX]) + more


def _grants(client: RestClient) -> Iterator[str]:
    """Describe the bindings that are not built in."""
    from decube.access.authorization.built_in_roles import BUILT_IN_BINDINGS

    built_in = {
        binding.metadata.name: {subject.name for subject in binding.subjects or ()}
        for binding in BUILT_IN_BINDINGS
    }
    kinds: tuple[Kind, ...] = ("clusterrolebindings", "rolebindings")
    for kind in kinds:
        for binding in all_policies(client, kind, "*"):
            subjects = {subject["name"] for subject in binding.get("subjects") or ()}
            metadata, role = binding["metadata"], binding["roleRef"]["name"]
            if kind == "clusterrolebindings" and subjects == built_in.get(metadata["name"]):
                continue
            where = f" in {metadata['namespace']}" if metadata.get("namespace") else ""
            yield f"{role} to {', '.join(sorted(subjects))}{where}"
