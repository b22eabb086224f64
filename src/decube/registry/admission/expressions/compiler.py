"""Compiles the expressions of a policy or webhook, like upstream's `CompositedCompiler`.

`object`, `oldObject` and `params` are `dyn`, because one policy can match many kinds. Only the
warnings in `status.typeChecking` use their real types.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import structlog

from decube.kube.cel.kubernetes.authorizer import AUTHORIZER, RESOURCE_CHECK
from decube.kube.cel.kubernetes.environment import BASE_ENVIRONMENT, UNTYPED_ENVIRONMENT
from decube.kube.cel.kubernetes.mutations import JSON_PATCH, OBJECT, with_mutation_types
from decube.kube.cel.language.program import Program, parse_and_type_check
from decube.kube.cel.language.syntax import CompileError
from decube.kube.cel.language.types import (
    BOOL,
    DYN,
    INT,
    NULL,
    STRING,
    TIMESTAMP,
    Type,
    list_type_of,
    map_type_of,
    struct_type,
)
from decube.kube.cel.language.values import EvaluationError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.kube.cel.language.declarations import Environment

Role = Literal[
    "matchCondition",
    "variable",
    "validation",
    "message",
    "auditAnnotation",
    "applyConfiguration",
    "jsonPatch",
]
"""What an expression is for, which decides its variables and the type of its result."""
_RESULT_TYPES: Final[Mapping[Role, tuple[Type, ...]]] = {
    "matchCondition": (BOOL,),
    "variable": (),
    "validation": (BOOL,),
    "message": (STRING,),
    "auditAnnotation": (STRING, NULL),
    "applyConfiguration": (OBJECT,),
    "jsonPatch": (list_type_of(JSON_PATCH),),
}
MUTATION_ROLES: Final[tuple[Role, ...]] = ("applyConfiguration", "jsonPatch")
_log = structlog.get_logger("decube.kubernetes")


def _declare_cel_object_type(name: str, strings: str, **fields: Type) -> Type:
    return struct_type(
        f"kubernetes.{name}", {**dict.fromkeys(strings.split(), STRING), **fields}.get
    )


_STRINGS: Final = list_type_of(STRING)
_KIND: Final = _declare_cel_object_type("GroupVersionKind", "group version kind")
_RESOURCE: Final = _declare_cel_object_type("GroupVersionResource", "group version resource")
_REQUEST: Final = _declare_cel_object_type(
    "AdmissionRequest",
    "subResource requestSubResource name namespace operation",
    kind=_KIND,
    resource=_RESOURCE,
    requestKind=_KIND,
    requestResource=_RESOURCE,
    userInfo=_declare_cel_object_type(
        "UserInfo", "username uid", groups=_STRINGS, extra=map_type_of(STRING, _STRINGS)
    ),
    dryRun=BOOL,
    options=DYN,
)
_NAMESPACE: Final = _declare_cel_object_type(
    "Namespace",
    "",
    metadata=_declare_cel_object_type(
        "NamespaceMetadata",
        "name generateName namespace UID resourceVersion",
        labels=map_type_of(STRING, STRING),
        annotations=map_type_of(STRING, STRING),
        creationTimestamp=TIMESTAMP,
        deletionTimestamp=TIMESTAMP,
        deletionGracePeriodSeconds=INT,
        generation=INT,
        finalizers=_STRINGS,
    ),
    spec=_declare_cel_object_type("NamespaceSpec", "", finalizers=_STRINGS),
    status=_declare_cel_object_type(
        "NamespaceStatus",
        "phase",
        conditions=list_type_of(
            _declare_cel_object_type(
                "NamespaceCondition", "status type message reason", lastTransitionTime=TIMESTAMP
            )
        ),
    ),
)
_AUTHORIZERS: Final = {"authorizer": AUTHORIZER, "authorizer.requestResource": RESOURCE_CHECK}
_UNTYPED: Final = with_mutation_types(UNTYPED_ENVIRONMENT).with_variables(
    dict.fromkeys(("object", "oldObject", "params", "request", "namespaceObject", "variables"), DYN)
    | _AUTHORIZERS
)


class InvalidAdmissionExpression(Exception):
    """A CEL expression does not compile, or has the wrong result type."""


class AdmissionExpressionCompiler:
    """Compiles the CEL expressions and `variables` of one admission policy or webhook."""

    def __init__(
        self,
        owner: str,
        variables: Sequence[tuple[str, str]] = (),
        params_type: Type | None = None,
        object_type: Type = DYN,
    ) -> None:
        self._owner = owner
        self._definitions = variables
        self._declared = {
            "object": object_type,
            "oldObject": object_type,
            "request": _REQUEST,
            "namespaceObject": _NAMESPACE,
        }
        if params_type is not None:
            self._declared["params"] = params_type
        self._variable_types: dict[str, Type] = {}
        self._variables: dict[str, Program | str] | None = None
        self._stored: dict[tuple[str, Role], Program | str] = {}

    def compile(self, source: str, role: Role) -> Program:
        """Compile and type-check a CEL expression. Raises `InvalidAdmissionExpression`."""
        return _compile_and_check_result_type(
            source, self._build_cel_environment(role, self._variable_types), _RESULT_TYPES[role]
        )

    def declare_variable(self, name: str, source: str) -> None:
        """Compile and declare a policy variable. Raises `InvalidAdmissionExpression`."""
        declared = DYN
        try:
            declared = _cel_type_of_policy_variable(self.compile(source, "variable").result_type)
        finally:
            self._variable_types[name] = declared

    def get_or_compile_program(self, source: str, role: Role) -> Program | str:
        """Compile and cache a stored policy's CEL expression; return the program or error text."""
        if (source, role) not in self._stored:
            self.compiled_policy_variables()
            self._stored[source, role] = self._compile_with_untyped_fallback(
                source, role, self._variable_types
            )
        return self._stored[source, role]

    def compiled_policy_variables(self) -> Mapping[str, Program | str]:
        """Return the cached CEL program, or the compile error, of each policy variable by name."""
        if self._variables is None:
            # Another thread may do the same, so only the finished dictionaries are shared.
            programs: dict[str, Program | str] = {}
            declared: dict[str, Type] = {}
            for name, source in self._definitions:
                program = programs[name] = self._compile_with_untyped_fallback(
                    source, "variable", declared
                )
                declared[name] = (
                    DYN
                    if isinstance(program, str)
                    else _cel_type_of_policy_variable(program.result_type)
                )
            self._variable_types, self._variables = declared, programs
        return self._variables

    def _compile_with_untyped_fallback(
        self, source: str, role: Role, variables: Mapping[str, Type]
    ) -> Program | str:
        """Compile CEL, without type checks if those fail. Return the program or error message."""
        try:
            return _compile_and_check_result_type(
                source, self._build_cel_environment(role, variables), _RESULT_TYPES[role]
            )
        except InvalidAdmissionExpression as error:
            _log.warning(
                "a stored expression is invalid: correct it", owner=self._owner, error=str(error)
            )
            try:
                return _compile_and_check_result_type(source, _UNTYPED, ())
            except InvalidAdmissionExpression:
                return str(error)

    def _build_cel_environment(self, role: Role, variables: Mapping[str, Type]) -> Environment:
        declared = self._declared if role == "message" else self._declared | _AUTHORIZERS
        if role != "matchCondition":
            declared = {**declared, "variables": struct_type("kubernetes.variables", variables.get)}
        environment = BASE_ENVIRONMENT.with_variables(declared)
        return with_mutation_types(environment) if role in MUTATION_ROLES else environment


def _compile_and_check_result_type(
    source: str, environment: Environment, result_types: tuple[Type, ...]
) -> Program:
    try:
        checked = parse_and_type_check(source, environment)
        if result_types and checked.root.type not in result_types:
            names = " ".join(allowed.full_name for allowed in result_types)
            expected = f"one of [{names}]" if len(result_types) > 1 else names
            raise InvalidAdmissionExpression(
                f"must evaluate to {expected} but got {checked.root.type.full_name}"
            )
        return Program(checked)
    except CompileError as error:
        raise InvalidAdmissionExpression(f"compilation failed: {error}") from error
    except EvaluationError as error:
        raise InvalidAdmissionExpression(f"program instantiation failed: {error}") from error


def _cel_type_of_policy_variable(result: Type) -> Type:
    """Return a policy variable's CEL type: `dyn` unless it is a primitive, null, list or map."""
    if result.kind in ("list", "map"):
        return Type(
            result.kind, result.name, tuple(map(_cel_type_of_policy_variable, result.parameters))
        )
    return result if result.kind in ("primitive", "null") else DYN
