"""Splits an expression into tokens, and decodes its string literals."""

from __future__ import annotations

import re
import sys
from typing import Final, NamedTuple

from decube.kube.cel.language.syntax import CompileError, CompileIssue

END: Final = "<EOF>"
_ESCAPE: Final = (
    r"""\\(?:[abfnrtv"'\\?`]|[0-3][0-7]{2}|[xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})"""
)
_STRING: Final = "|".join(
    form.replace("Q", quote).replace("ESCAPE", _ESCAPE)
    for form in (
        r"[rR]QQQ.*?QQQ",
        r"[rR]Q[^Q\n\r]*Q",
        r"QQQ(?:ESCAPE|[^\\])*?QQQ",
        r"Q(?:ESCAPE|[^\\Q\n\r])*+Q",
    )
    for quote in "\"'"
)
_TOKEN: Final = re.compile(
    r"(?P<space>[\t \r\n\f]+|//[^\n]*)"
    rf"|(?P<string>[bB]?(?:{_STRING}))"
    r"|(?P<keyword>(?:true|false|null|in)\b)"
    r"|(?P<name>[A-Za-z_]\w*)"
    r"|(?P<double>\d*+\.\d+(?:[eE][+-]?\d+)?|\d++[eE][+-]?\d+)"
    r"|(?P<uint>(?:0x[0-9a-fA-F]++|\d++)[uU])"
    r"|(?P<int>0x[0-9a-fA-F]+|\d+)"
    r"|(?P<quoted_name>`[\w./ -]+`)"
    r"|(?P<symbol>[=!<>]=|&&|\|\||[-+*/%!<>?:.,(){}\[\]])"
    r"""|(?P<invalid>[=&|].?|["'][^\\\n]*(?:\\.)?|.)""",
    re.ASCII | re.DOTALL,
)
_ESCAPES: Final = re.compile(f"({_ESCAPE})")
_CONTROL_CHARACTERS: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_SURROGATES: Final = range(0xD800, 0xE000)


class Token(NamedTuple):
    """A lexical token of a CEL expression. For a keyword or symbol, `kind` is the text itself."""

    kind: str
    text: str
    offset: int


def tokenize(source: str) -> list[Token]:
    """Return the tokens of a CEL expression, followed by an `END` token. Raises `CompileError`."""
    tokens = []
    for match in _TOKEN.finditer(source):
        kind, text = match.lastgroup or "", match[0]
        if kind == "invalid":
            message = f"Syntax error: token recognition error at: '{text}'"
            raise CompileError(source, CompileIssue(match.start(), message))
        if kind != "space":
            tokens.append(
                Token(text if kind in ("symbol", "keyword") else kind, text, match.start())
            )
    return [*tokens, Token(END, END, len(source))]


def decode_string_literal(literal: str) -> str | bytes:
    """Return the value of a string or bytes literal. Raises `ValueError`."""
    quoted = literal.lstrip("bBrR").replace("\r\n", "\n").replace("\r", "\n")
    prefix = literal[: len(literal) - len(literal.lstrip("bBrR"))].lower()
    quote_length = 3 if quoted.startswith(("'''", '"""')) else 1
    text = quoted[quote_length:-quote_length]
    pieces = [text] if "r" in prefix else _ESCAPES.split(text)
    escapes = pieces[1::2]
    pieces[1::2] = map(_decode_escape, escapes)
    if "b" not in prefix:
        return "".join(pieces)
    if any(escape[1] in "uU" for escape in escapes):
        raise ValueError("unable to unescape string")
    # In bytes, an escape is one byte, and other characters are UTF-8.
    return b"".join(
        piece.encode("latin-1" if index % 2 else "utf-8") for index, piece in enumerate(pieces)
    )


def _decode_escape(escape: str) -> str:
    letter = escape[1]
    if letter.isdigit():
        return chr(int(escape[1:], 8))
    if letter not in "xXuU":
        return _CONTROL_CHARACTERS.get(letter, letter)
    code = int(escape[2:], 16)  # noqa: FURB166 - the prefix is not `0x`
    if code > sys.maxunicode or code in _SURROGATES:
        raise ValueError("invalid unicode code point")
    return chr(code)
