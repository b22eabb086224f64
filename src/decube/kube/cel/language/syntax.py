"""The syntax tree of an expression, which the checker annotates, and the errors found in it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.kube.cel.language.types import DYN, Type

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.kube.cel.language.values import Value

AND: Final = "_&&_"
OR: Final = "_||_"
CONDITIONAL: Final = "_?_:_"
EQUALS: Final = "_==_"
NOT_EQUALS: Final = "_!=_"
ADD: Final = "_+_"
IN: Final = "@in"
INDEX: Final = "_[_]"
OPTIONAL_INDEX: Final = "_[?_]"
OPTIONAL_SELECT: Final = "_?._"
NOT_STRICTLY_FALSE: Final = "@not_strictly_false"
MAP_INSERT: Final = "cel.@mapInsert"
_ISSUES_MAX: Final = 100
_SNIPPET_LENGTH_MAX: Final = 16384


@dataclass(slots=True, eq=False)
class SyntaxNode:
    """A node of a CEL syntax tree. `offset` is its position in the source, for error messages."""

    offset: int
    type: Type = field(default=DYN, kw_only=True)
    reference: str = field(default="", kw_only=True)
    """The variable or type that an `Identifier` or a dotted name refers to."""

    def children(self) -> Sequence[SyntaxNode]:
        """Return the direct subexpressions."""
        return ()

    def self_and_descendants(self) -> Iterator[SyntaxNode]:
        """Yield this expression and all expressions in it."""
        pending: list[SyntaxNode] = [self]
        while pending:
            yield (node := pending.pop())
            pending += node.children()


@dataclass(slots=True, eq=False)
class Constant(SyntaxNode):
    """A literal such as `1`, `'a'` or `null`."""

    value: Value


@dataclass(slots=True, eq=False)
class Identifier(SyntaxNode):
    """A name in a CEL expression, such as the variable `self` or the type `int`."""

    name: str


@dataclass(slots=True, eq=False)
class FieldSelection(SyntaxNode):
    """The syntax node of `operand.field`, or of the presence test `has(operand.field)`."""

    operand: SyntaxNode
    field: str
    is_presence_test: bool = False

    def children(self) -> Sequence[SyntaxNode]:
        """Return the only subexpression: `operand` in `operand.field`."""
        return (self.operand,)


@dataclass(slots=True, eq=False)
class Call(SyntaxNode):
    """A call of a function or operator. The receiver of a member call is the first operand."""

    function: str
    operands: list[SyntaxNode]
    is_member: bool = False
    candidates: tuple[int, ...] = ()
    """The positions of the function's overloads that match the types of the operands."""

    def children(self) -> Sequence[SyntaxNode]:
        """Return the operands."""
        return self.operands


class CollectionLiteralEntry(NamedTuple):
    """An entry of a CEL list, map or struct literal. `is_optional` marks one such as `[?x]`."""

    key: SyntaxNode | None
    value: SyntaxNode
    is_optional: bool = False


@dataclass(slots=True, eq=False)
class CollectionLiteral(SyntaxNode):
    """A list, map or struct literal. The keys of a struct are constants with its fields' names."""

    kind: Literal["list", "map", "struct"]
    entries: list[CollectionLiteralEntry]
    struct_name: str = ""

    def children(self) -> Sequence[SyntaxNode]:
        """Return the keys and values."""
        return [node for key, value, _ in self.entries for node in (key, value) if node is not None]


@dataclass(slots=True, eq=False)
class CelBindExpression(SyntaxNode):
    """The syntax node of `cel.bind(name, value, body)`, which defines a lazy local variable."""

    name: str
    value: SyntaxNode
    body: SyntaxNode

    def children(self) -> Sequence[SyntaxNode]:
        """Return the subexpressions `value` and `body` of `cel.bind(name, value, body)`."""
        return self.value, self.body


LoopKind = Literal["all", "exists", "exists_one", "list", "map", "map_entries"]
ACCUMULATOR: Final = "@result"


@dataclass(slots=True, eq=False)
class Comprehension(SyntaxNode):
    """A loop that a macro expands to.

    `initial`, `condition`, `step` and `result` are cel-go's `AccuInit`, `LoopCondition`, `LoopStep`
    and `Result`, and determine types and cost estimates. Evaluation instead uses a faster loop for
    each `kind`, built from the macro's arguments `predicate` and `transform`.
    """

    kind: LoopKind
    variables: tuple[str, ...]
    range: SyntaxNode
    predicate: SyntaxNode | None
    transform: SyntaxNode | None
    initial: SyntaxNode
    condition: SyntaxNode
    step: SyntaxNode
    result: SyntaxNode

    def children(self) -> Sequence[SyntaxNode]:
        """Return the iterated collection, the initializer, condition, loop step and result."""
        return self.range, self.initial, self.condition, self.step, self.result


def to_qualified_name(node: SyntaxNode) -> str:
    """Return a syntax node as a qualified name such as `a.b.c`, or "" if it is not a name."""
    fields = []
    while isinstance(node, FieldSelection) and not node.is_presence_test:
        fields.append(node.field)
        node = node.operand
    return ".".join([node.name, *reversed(fields)]) if isinstance(node, Identifier) else ""


class CompileIssue(NamedTuple):
    """A syntax or type error at a source offset; -1 means the whole expression."""

    offset: int
    message: str


class CompileError(Exception):
    """An expression has syntax or type errors. As in cel-go, the message quotes the source."""

    def __init__(self, source: str, *issues: CompileIssue) -> None:
        reported = sorted(issues[:_ISSUES_MAX], key=lambda issue: issue.offset)
        lines = [_format_error_with_source_line(source, issue) for issue in reported]
        if len(issues) > _ISSUES_MAX:
            lines.append(f"{len(issues) - _ISSUES_MAX} more errors were truncated")
        super().__init__("\n".join(lines))


def _format_error_with_source_line(source: str, issue: CompileIssue) -> str:
    """Format an error with its source line and a `^` below it, like `Error.ToDisplayString`."""
    if issue.offset < 0:
        return f"ERROR: <input>:-1:0: {issue.message}"
    start = source.rfind("\n", 0, issue.offset) + 1
    number, column = source.count("\n", 0, start) + 1, issue.offset - start
    line = source[start:].partition("\n")[0].replace("\t", " ")
    text = f"ERROR: <input>:{number}:{column + 1}: {issue.message}"
    if not source or len(line) > _SNIPPET_LENGTH_MAX:
        return text
    dots = "".join("." if character.isascii() else "\uff0e" for character in line[:column])
    marker = "^" if line[column : column + 1].isascii() else "\uff3e"
    return f"{text}\n | {line}\n | {dots}{marker}"
