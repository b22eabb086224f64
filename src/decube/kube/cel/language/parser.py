"""Parses an expression into a syntax tree, by recursive descent. It stops at the first error."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language import syntax
from decube.kube.cel.language.lexer import END, Token, decode_string_literal, tokenize
from decube.kube.cel.language.macros import MacroError, expand_macro
from decube.kube.cel.language.syntax import (
    Call,
    CollectionLiteral,
    CollectionLiteralEntry,
    CompileError,
    CompileIssue,
    Constant,
    FieldSelection,
    Identifier,
    SyntaxNode,
)
from decube.kube.cel.language.values import INT_MAX, INT_MIN, UINT_MAX, Uint

if TYPE_CHECKING:
    from collections.abc import Callable

RESERVED_WORDS: Final = frozenset(
    {
        "true", "false", "null", "in", "as", "break", "const", "continue", "else", "for",
        "function", "if", "import", "let", "loop", "package", "namespace", "return", "var",
        "void", "while",
    }
)  # fmt: skip
_LENGTH_MAX: Final = 100_000
_DIGITS_MAX: Final = 100
_PRECEDENCE: Final = {
    "||": 1,
    "&&": 2,
    **dict.fromkeys(("<", "<=", ">", ">=", "==", "!=", "in"), 3),
    **dict.fromkeys("+-", 4),
    **dict.fromkeys("*/%", 5),
}
_KEYWORD_VALUES: Final = {"true": True, "false": False, "null": None}
_EXPRESSION_STARTS: Final = (
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, "
    "BYTES, IDENTIFIER}"
)


def parse(source: str) -> SyntaxNode:
    """Return the syntax tree of an expression, with its macros expanded. Raises `CompileError`."""
    if len(source) > _LENGTH_MAX:
        message = (
            f"expression code point size exceeds limit: size: {len(source)}, limit {_LENGTH_MAX}"
        )
        raise CompileError(source, CompileIssue(-1, message))
    try:
        return _Parser(source).parse_whole_expression()
    except MacroError as error:
        raise CompileError(source, error.issue) from error


class _Parser:
    """Parses one expression. Each method parses a rule of the grammar `CEL.g4`."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._tokens = tokenize(source)
        self._position = 0
        self._next = self._tokens[0]

    def parse_whole_expression(self) -> SyntaxNode:
        node = self._parse_expression()
        self._expect_token(END)
        return node

    def _parse_expression(self) -> SyntaxNode:
        condition = self._parse_binary_operators(1)
        if self._next.kind != "?":
            return condition
        offset, if_true = self._consume_token().offset, self._parse_binary_operators(1)
        self._expect_token(":")
        return Call(offset, syntax.CONDITIONAL, [condition, if_true, self._parse_expression()])

    def _parse_binary_operators(self, precedence_min: int) -> SyntaxNode:
        """Parse binary operators by precedence climbing. A chain of `&&` or `||` is one call."""
        node = self._parse_unary_and_postfix_operators()
        while (precedence := _PRECEDENCE.get(self._next.kind, 0)) >= precedence_min:
            operator = self._consume_token()
            function = syntax.IN if operator.kind == "in" else f"_{operator.kind}_"
            operands = [node, self._parse_binary_operators(precedence + 1)]
            while function in (syntax.AND, syntax.OR) and self._consume_token_if_matches(
                operator.kind
            ):
                operands.append(self._parse_binary_operators(precedence + 1))
            node = Call(operator.offset, function, operands)
        return node

    def _parse_unary_and_postfix_operators(self) -> SyntaxNode:
        operator, count = self._next, 0
        is_sign = operator.kind == "-" and self._peek_token(1).kind in ("int", "double")
        while (
            operator.kind in ("!", "-")
            and not is_sign
            and self._consume_token_if_matches(operator.kind)
        ):
            count += 1
        node = self._parse_primary_expression()
        while self._next.kind in (".", "["):
            node = (
                self._parse_field_or_method_call(node)
                if self._next.kind == "."
                else self._parse_index_access(node)
            )
        return Call(operator.offset, f"{operator.kind}_", [node]) if count % 2 else node

    def _parse_field_or_method_call(self, operand: SyntaxNode) -> SyntaxNode:
        dot, is_optional = self._consume_token(), self._consume_token_if_matches("?")
        if self._next.kind not in ("name", "quoted_name"):
            text = "" if self._next.kind == END else self._next.text
            raise self._syntax_error_at(
                self._next, f"Syntax error: no viable alternative at input '.{text}'"
            )
        name = self._consume_token()
        if is_optional:
            field = Constant(name.offset, name.text.strip("`"))
            return Call(dot.offset, syntax.OPTIONAL_SELECT, [operand, field])
        if self._next.kind != "(" or name.kind != "name":
            return FieldSelection(dot.offset, operand, name.text.strip("`"))
        offset = self._consume_token().offset
        operands = [operand, *self._parse_comma_separated_items(self._parse_expression, ")")]
        return expand_macro(Call(offset, name.text, operands, is_member=True))

    def _parse_index_access(self, operand: SyntaxNode) -> SyntaxNode:
        offset = self._consume_token().offset
        function = syntax.OPTIONAL_INDEX if self._consume_token_if_matches("?") else syntax.INDEX
        index = self._parse_expression()
        self._expect_token("]")
        return Call(offset, function, [operand, index])

    def _parse_primary_expression(self) -> SyntaxNode:
        if self._next.kind in ("name", "."):
            return self._parse_identifier_call_or_struct()
        token = self._consume_token()
        if token.kind == "(":
            node = self._parse_expression()
            self._expect_token(")")
            return node
        if token.kind == "[":
            return CollectionLiteral(
                token.offset, "list", self._parse_comma_separated_items(self._parse_list_item, "]")
            )
        if token.kind == "{":
            return CollectionLiteral(
                token.offset, "map", self._parse_comma_separated_items(self._parse_map_entry, "}")
            )
        try:
            return Constant(token.offset, self._parse_literal(token))
        except ValueError as error:
            raise self._syntax_error_at(token, str(error)) from None

    def _parse_literal(self, token: Token) -> object:
        if token.kind in _KEYWORD_VALUES:
            return _KEYWORD_VALUES[token.kind]
        if token.kind == "string":
            return decode_string_literal(token.text)
        if token.kind == "-" and self._next.kind in ("int", "double"):
            return _decode_number_literal(self._consume_token(), -1)
        if token.kind in ("int", "uint", "double"):
            return _decode_number_literal(token, 1)
        message = f"Syntax error: mismatched input '{token.text}' expecting {_EXPRESSION_STARTS}"
        raise ValueError(message)

    def _parse_identifier_call_or_struct(self) -> SyntaxNode:
        """Parse an identifier, a call of a global function, or a struct literal."""
        prefix = "." if self._consume_token_if_matches(".") else ""
        first, length = self._next, 1
        while self._peek_token(length).kind == "." and self._peek_token(length + 1).kind == "name":
            length += 2
        if first.kind == "name" and self._peek_token(length).kind == "{":
            name = "".join(self._consume_token().text for _ in range(length))
            offset = self._consume_token().offset
            return CollectionLiteral(
                offset,
                "struct",
                self._parse_comma_separated_items(self._parse_struct_field, "}"),
                name,
            )
        if self._expect_token("name").text in RESERVED_WORDS:
            raise self._syntax_error_at(first, f"reserved identifier: {first.text}")
        if self._next.kind != "(":
            return Identifier(first.offset, prefix + first.text)
        offset = self._consume_token().offset
        return expand_macro(
            Call(offset, first.text, self._parse_comma_separated_items(self._parse_expression, ")"))
        )

    def _parse_comma_separated_items[T](self, parse_item: Callable[[], T], closer: str) -> list[T]:
        """Parse comma-separated items up to `closer`. Allow a trailing comma, except in calls."""
        items: list[T] = []
        if self._next.kind not in (closer, ","):
            items.append(parse_item())
            while self._next.kind == "," and (closer == ")" or self._peek_token(1).kind != closer):
                self._consume_token()
                items.append(parse_item())
        if closer != ")":
            self._consume_token_if_matches(",")
        self._expect_token(closer)
        return items

    def _parse_list_item(self) -> CollectionLiteralEntry:
        is_optional = self._consume_token_if_matches("?")
        return CollectionLiteralEntry(None, self._parse_expression(), is_optional)

    def _parse_map_entry(self) -> CollectionLiteralEntry:
        is_optional, key = self._consume_token_if_matches("?"), self._parse_expression()
        self._expect_token(":")
        return CollectionLiteralEntry(key, self._parse_expression(), is_optional)

    def _parse_struct_field(self) -> CollectionLiteralEntry:
        is_optional = self._consume_token_if_matches("?")
        name = (
            self._consume_token()
            if self._next.kind == "quoted_name"
            else self._expect_token("name")
        )
        key = Constant(self._expect_token(":").offset, name.text.strip("`"))
        return CollectionLiteralEntry(key, self._parse_expression(), is_optional)

    def _peek_token(self, distance: int) -> Token:
        return self._tokens[min(self._position + distance, len(self._tokens) - 1)]

    def _consume_token(self) -> Token:
        token = self._next
        if token.kind != END:
            self._position += 1
            self._next = self._tokens[self._position]
        return token

    def _consume_token_if_matches(self, kind: str) -> bool:
        is_next = self._next.kind == kind
        if is_next:
            self._consume_token()
        return is_next

    def _expect_token(self, kind: str) -> Token:
        token = self._next
        if token.kind == kind:
            return self._consume_token()
        expected = {END: END, "name": "IDENTIFIER"}.get(kind, f"'{kind}'")
        problem = "extraneous" if self._peek_token(1).kind == kind else "mismatched"
        message = f"{problem} input '{token.text}' expecting {expected}"
        if token.kind == END:
            message = f"missing {expected} at '{END}'"
        raise self._syntax_error_at(token, f"Syntax error: {message}")

    def _syntax_error_at(self, token: Token, message: str) -> CompileError:
        return CompileError(self._source, CompileIssue(token.offset, message))


def _decode_number_literal(token: Token, sign: int) -> int | float:
    """Return the value of a number literal. Raises `ValueError` if it is out of range."""
    if token.kind == "double":
        if math.isfinite(double := sign * float(token.text)):
            return double
    elif len(token.text) < _DIGITS_MAX:
        number = sign * int(token.text.rstrip("uU"), 16 if token.text.startswith("0x") else 10)
        if token.kind == "uint" and number <= UINT_MAX:
            return Uint(number)
        if token.kind == "int" and INT_MIN <= number <= INT_MAX:
            return number
    raise ValueError(f"invalid {token.kind} literal")
