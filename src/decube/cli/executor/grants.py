"""The options with which a token grants labels and namespaces to an executor."""

from dataclasses import dataclass
from typing import Annotated

from cyclopts import Parameter

from decube.cli.arguments import parse_key_value_pairs
from decube.kit.errors import Invalid
from decube.model.namespace_grants import grant_labels


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class ExecutorGrants:
    """What the token of an executor grants."""

    label: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="KEY=VALUE that the executor is granted; can be repeated."),
    ] = ()
    namespace: Annotated[
        tuple[str, ...],
        Parameter(
            negative=(),
            help="The executor serves this namespace instead of global jobs; can be repeated.",
        ),
    ] = ()
    global_jobs: Annotated[
        bool, Parameter(negative=(), help="With --namespace: it serves global jobs too.")
    ] = False
    all_namespaces: Annotated[
        bool, Parameter(negative=(), help="It serves every namespace, and global jobs.")
    ] = False

    def labels(self) -> dict[str, str]:
        """Return the labels of the token. Raises `Invalid`."""
        if self.all_namespaces and self.namespace:
            raise Invalid("give --namespace or --all-namespaces, not both", field="namespace")
        return parse_key_value_pairs("label", self.label) | grant_labels(
            self.namespace, has_global=self.global_jobs, has_all=self.all_namespaces
        )
