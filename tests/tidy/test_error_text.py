"""Decisions go by the type or the code of an error. Its text is read only where it comes in."""

from __future__ import annotations

import ast
import re
from functools import cache
from typing import TYPE_CHECKING

from tests.tidy.test_size import tracked

if TYPE_CHECKING:
    from collections.abc import Iterator

TRANSLATORS = {
    # Outside programs that offer only text.
    "agent/service_proxy/conntrack.py": "conntrack fails also if it has nothing to delete",
    "applications/compose/loader_process.py": "Go reports a lack of memory",
    "archives/encryption.py": "pyrage has one error for a wrong key and for damage",
    "archives/location/bucket_errors.py": "obstore",
    "client/responses.py": "asyncio drops the errno for a name with several addresses",
    "cri/rpc.py": "containerd",
    "installation/updater/rebooting.py": "the status line of a systemd unit",
    # Kubernetes defines these as text.
    "apiserver/diagnosis/pods.py": "the messages of events",
    "applications/host_access.py": "the violations that admission reports",
    "registry/custom/rules/validator.py": "the errors of CEL",
    "registry/upgrade_marks.py": "the errors of fields, which share one reason",
    # The text decides only how something is shown.
    "alerts/grouping.py": "under which cause a problem is listed",
    "applications/objects.py": "whether a message needs the name of its object",
}
"""By the end of the path, with the reason why there is only text."""
PAGE_TRANSLATORS = {
    "core/api.js": "what Kubernetes' admission misses",
    "editor/documents.js": "the fields in the errors of Go's decoder",
}
ERROR_TEXT = re.compile(
    r"([\w.]+\.(message|strerror|stderr)|(str|repr)\(\w*(error|failure|cause)\))(\.\w+\(.*\))*"
)
MENTION = re.compile(r"\.(message|strerror|stderr)|(str|repr)\(\w*(error|failure|cause)")
PAGE_DECISION = re.compile(
    r"\.(test|exec)\([\w.?]*message\)|message\??\.(includes|endsWith|match\w*|search)\("
    r"|message\??\.startsWith\([\"`]|message [!=]== [\"`]"
)


def examined(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the expressions whose text a node searches or compares with a literal."""
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[text]):
            yield text
        case ast.Compare(left=text, ops=[ast.Eq() | ast.NotEq()], comparators=[other]):
            is_literal = isinstance(other, ast.Constant) and bool(other.value)
            if is_literal or (isinstance(other, ast.Name) and other.id.isupper()):
                yield text
        case ast.Call(func=ast.Attribute(value=text, attr="startswith" | "endswith" | "find")):
            yield text
        case ast.Call(func=ast.Attribute(attr="search" | "match" | "fullmatch"), args=[*_, text]):
            yield text


def is_error_text(expression: ast.expr) -> bool:
    return bool(ERROR_TEXT.fullmatch(ast.unparse(expression)))


def decides_by_text(source: str) -> bool:
    if not MENTION.search(source):
        return False
    lines = source.splitlines()
    definitions = [
        definition
        for top in ast.parse(source).body
        for definition in (top.body if isinstance(top, ast.ClassDef) else [top])
    ]
    return any(
        MENTION.search("".join(lines[node.lineno - 1 : node.end_lineno])) and reads_text(node)
        for node in definitions
    )


def reads_text(scope: ast.AST) -> bool:
    nodes = list(ast.walk(scope))
    aliases = {
        ast.unparse(node.targets[0])
        for node in nodes
        if isinstance(node, ast.Assign)
        and isinstance(node.value, ast.Attribute | ast.Call)
        and is_error_text(node.value)
    }
    texts = (text for node in nodes for text in examined(node))
    return any(is_error_text(text) or ast.unparse(text) in aliases for text in texts)


@cache
def deciding_modules() -> set[str]:
    paths = (path for path in tracked("src/*.py") if "pb" not in path.parts)
    return {
        path.as_posix().rpartition("src/decube/")[2]
        for path in paths
        if decides_by_text(path.read_text())
    }


def test_only_translators_read_the_text_of_errors() -> None:
    others = deciding_modules() - TRANSLATORS.keys()
    assert not others, f"catch a type, or translate the text into one where it comes in: {others}"


def test_each_translator_reads_a_text() -> None:
    assert not TRANSLATORS.keys() - deciding_modules()


def test_only_translators_of_the_page_read_the_text_of_errors() -> None:
    deciding = {
        path.as_posix().rpartition("/pages/")[2]
        for path in tracked("src/decube/web/pages/*.js")
        if PAGE_DECISION.search(path.read_text())
    }
    assert deciding == PAGE_TRANSLATORS.keys()


def test_a_decision_is_found_in_its_usual_forms() -> None:
    def check(body: str) -> bool:
        return decides_by_text(f"def f(): {body}")

    assert check('"not found" in error.message')
    assert check('"gone" not in str(error).lower()')
    assert check("error.message.removeprefix(PREFIX) == _DISABLED")
    assert check('failure.message.startswith("no ")')
    assert check("_KNOWN.search(done.stderr)")
    assert check('text = str(error); "gone" in text')
    assert not check("error.message != last_logged")
