"""Generates CEL expressions for a schema that has every sort of field, and objects of that schema.

An expression of a type is a template of that type whose `{type}` holes are filled in turn. Now and
then a hole gets the wrong type, so that some expressions do not compile.

Left out is what the packaged kube-apiserver 1.34 lacks or does differently from Kubernetes 1.37,
such as `sort` and `startsWith`; `tests/unit/kube/cel` has that.
"""

from __future__ import annotations

import random  # noqa: TID251 - seeded
import re
from typing import Any, Final

_TEXT: Final = {"type": "string", "maxLength": 20}
_INTEGER: Final = {"type": "integer"}
_PORT: Final = {
    "type": "object",
    "required": ["name"],
    "properties": {
        "name": _TEXT,
        "number": _INTEGER,
        "tags": {"type": "array", "maxItems": 3, "items": {"type": "string", "maxLength": 7}},
    },
}
_SET: Final = {"type": "array", "maxItems": 6, "items": _TEXT, "x-kubernetes-list-type": "set"}
FIELDS: Final[dict[str, Any]] = {
    "name": _TEXT,
    "namespace": _TEXT,
    "a-b": _TEXT,
    "mode": {"type": "string", "enum": ["a", "ab", "auto"]},
    "note": {**_TEXT, "nullable": True},
    "free": {"type": "string"},
    "count": _INTEGER,
    "ratio": {"type": "number"},
    "on": {"type": "boolean"},
    "either": {"x-kubernetes-int-or-string": True},
    "data": {"type": "string", "format": "byte", "maxLength": 12},
    "wait": {"type": "string", "format": "duration"},
    "since": {"type": "string", "format": "date-time"},
    "day": {"type": "string", "format": "date"},
    "numbers": {"type": "array", "maxItems": 8, "items": _INTEGER},
    "words": {"type": "array", "maxItems": 5, "items": _TEXT},
    "left": _SET,
    "right": _SET,
    "labels": {"type": "object", "maxProperties": 4, "additionalProperties": _TEXT},
    "main": _PORT,
    "ports": {
        "type": "array",
        "maxItems": 4,
        "items": _PORT,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
    },
    "extra": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
}
_WORDS: Final = (
    "", "a", "ab", "A b ", "é1,22", "-7", "1.5", "10.0.0.1", "::1", "10.0.0.0/8", "500m", "2Gi",
    "1.2.3-rc.1", "v1.2", "/a b?k=1&k=2", "https://a.io:80/x", "90s",
)  # fmt: skip
_TEMPLATES: Final = {
    "bool": """
        true | self.on | has(self.name) | has(self.namespace) | has(self.note)
        | has(self.main.number) | has(self.labels.a) | !({bool}) | ({bool} && {bool})
        | ({bool} || {bool} || {bool}) | ({bool} ? {bool} : {bool}) | ({int} < {int})
        | ({int} >= {double}) | ({uint} > {int}) | ({int} == {int}) | ({string} == {string})
        | ({string} != {string}) | ({string} <= {string}) | ({strings} == {strings})
        | ({ints} != {ints}) | ({map} == {map}) | ({ports} == {ports}) | (self.left == self.right)
        | ({port} == {port}) | ({bytes} < {bytes}) | ({dyn} == {int}) | ({dyn} > {int})
        | (type({dyn}) == string) | ({duration} > {duration}) | ({time} < {time})
        | ({string} in {strings}) | ({int} in {ints}) | ({string} in {map})
        | {string}.contains({string}) | {string}.matches({pattern}) | {optional}.hasValue()
        | ({optional} == {optional}) | {strings}.all(s:string, {bool})
        | {ints}.exists(i:int, {bool}) | {ints}.exists_one(i:int, {bool})
        | {ports}.all(p:port, {bool}) | {ports}.exists(q:port, {bool}) | {ints}.isSorted()
        | {strings}.isSorted() | {strings}.all(n:int, v:string, {bool})
        | self.ports.all(p:port, p.tags.all(t:string, {bool})) | sets.contains({strings}, {strings})
        | sets.equivalent({ints}, {ints}) | sets.intersects({ints}, {ints}) | isURL({string})
        | format.dns1123Label().validate({string}).hasValue()
        | format.uri().validate({string}).hasValue()
        | (format.qualifiedName().validate({string}) == null) | isIP({string}) | isCIDR({string})
        | isQuantity({string}) | isSemver({string}, {bool})
        | cidr('10.0.0.0/9').containsIP({string}) | {quantity}.isInteger()
        | {quantity}.isLessThan({quantity}) | (dyn(self.left) == self.words)
        | has(self.?main.number)
    """,
    "int": """
        0 | 1 | -3 | 7 | self.count | 9223372036854775807 | size({string}) | {strings}.size()
        | size({map}) | ({int} + {int}) | ({int} - {int}) | ({int} * {int}) | ({int} / {int})
        | ({int} % {int}) | -({int}) | int({double}) | int({string}) | int({uint}) | int({time})
        | {ints}[{int}] | {port}.number | {ints}.sum() | {ints}.min() | {ints}.max()
        | {strings}.indexOf({string}) | {ints}.lastIndexOf({int}) | {time}.getDayOfWeek()
        | {time}.getHours('-03:30') | {time}.getDayOfYear('Asia/Tokyo') | {duration}.getMinutes()
        | ({bool} ? {int} : {int}) | self.?count.orValue({int}) | {quantity}.asInteger()
        | sign({quantity}) | {quantity}.compareTo({quantity}) | size({bytes})
        | semver({string}, true).minor() | self.nothing
    """,
    "uint": "2u | 0u | uint({int}) | ({uint} - {uint}) | ({uint} * {uint})",
    "double": """
        1.5 | -0.25 | 1e7 | self.ratio | double({int}) | double({string}) | ({double} / {double})
        | ({double} * {double}) | {quantity}.asApproximateFloat()
    """,
    "string": """
        'a' | '' | "a,b" | '\\u00e9' | r'\\d' | self.name | self.namespace | self.__namespace__
        | self.a__dash__b | self.mode | self.note | self.free | self.main.name
        | ({string} + {string}) | {strings}[{int}] | {map}[{string}] | {port}.name | string({int})
        | string({double}) | string({duration}) | string({time}) | string({bytes}) | string({bool})
        | string({dyn}) | {string}.lowerAscii() | {string}.upperAscii() | {string}.trim()
        | {string}.substring({int}) | {string}.substring(1, {int}) | {string}.charAt({int})
        | {string}.replace({string}, {string}) | {string}.replace('a', '', {int}) | {strings}.join()
        | {strings}.join({string}) | strings.quote({string}) | {string}.find({pattern})
        | {strings}.max() | ({bool} ? {string} : {string}) | {optional}.orValue({string})
        | {optional}.value() | '%s and %d'.format([{string}, {int}])
        | '%s %s'.format([{strings}, {duration}])
        | '%.2f %e %x'.format([{double}, {double}, {string}])
        | '%s'.format([[{time}, {double}, {bytes}]]) | url({string}).getHost()
        | url({string}).getEscapedPath() | url({string}).getPort()
    """,
    "bytes": "b'a' | b'\\xff' | self.data | bytes({string}) | ({bytes} + {bytes})",
    "duration": """
        self.wait | duration('1h30m') | duration('-1.5s') | duration({string}) | ({time} - {time})
        | ({duration} + {duration})
    """,
    "time": """
        self.since | self.day | timestamp('2024-02-29T23:59:59.5+02:00') | ({time} + {duration})
    """,
    "quantity": "quantity('1.5') | quantity('3k') | quantity({string}) | {quantity}.add({int})",
    "dyn": "self.either | dyn({int}) | dyn({string}) | dyn(self.extra).a | dyn(self).count",
    "pattern": """'^a' | '[0-9]+' | 'b*' | '^[a-z]([-a-z0-9]*[a-z0-9])?$' | '(?i)A.'""",
    "optional": """
        self.?name | self.?note | self.?main.name | self.?main.?name | {map}[?{string}]
        | {strings}[?{int}] | optional.of({string}) | optional.ofNonZeroValue({string})
        | {optional}.or({optional}) | {strings}.first() | {optional}.optMap(o:string, {string})
        | {optional}.optFlatMap(o:string, {optional})
    """,
    "strings": """
        self.words | self.left | self.right | ['a', 'ab'] | [{string}, {string}] | [?{optional}]
        | ({strings} + {strings}) | {string}.split({string}) | {string}.split(',', 2) | {port}.tags
        | {string}.findAll({pattern}) | {string}.findAll({pattern}, {int})
        | {strings}.filter(s:string, {bool}) | {ints}.map(i:int, {string})
        | {ports}.map(p:port, {bool}, {string}) | {strings}.transformList(n:int, v:string, {string})
        | [{optional}].unwrapOpt()
    """,
    "ints": """
        self.numbers | [1, 2, 3] | [{int}] | ({ints} + {ints}) | {strings}.map(s:string, {int})
        | {ints}.filter(i:int, {bool}) | ({bool} ? {ints} : {ints})
    """,
    "map": """
        self.labels | {{'a': 'b'}} | {{'a': {string}, ?'b': {optional}}}
        | self.labels.transformMap(k:string, v:string, k + v)
        | {strings}.transformMapEntry(n:int, v:string, {{v: {string}}})
    """,
    "port": "self.ports[0] | {ports}[{int}]",
    "ports": "self.ports | {ports}.filter(p:port, {bool}) | (self.ports + self.ports)",
}
_CHOICES: Final = {name: re.split(r"\s+\|\s", text.strip()) for name, text in _TEMPLATES.items()}
_HOLE: Final = re.compile(r"\{\{|\}\}|\{(\w+)\}|\b([a-z]):(\w+)")


class CelGenerator:
    """Generates expressions and objects from a seed."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)  # noqa: S311 - not for secrets

    def expression(
        self, type_name: str, depth: int, variables: tuple[tuple[str, str], ...] = ()
    ) -> str:
        """Return an expression that has a type, unless it got one of the rare wrong parts."""
        chance, choose = self._random.random, self._random.choice
        names = [name for name, declared in dict(variables).items() if declared == type_name]
        if names and chance() < 0.6:
            return choose(names)
        if chance() < 0.01:
            type_name = choose(["int", "string", "bool", "strings", "optional"])
        choices = _CHOICES[type_name]
        template = choose(
            choices if depth > 0 else [text for text in choices if not re.search(r"\{\w+\}", text)]
        )

        def fill(match: re.Match[str]) -> str:
            nonlocal variables
            if match[2]:
                variables += ((match[2], match[3]),)
                return match[2]
            if not match[1]:
                return match[0][0]
            text = self.expression(match[1], depth - 1, variables)
            is_receiver = template[match.end() : match.end() + 1] in (".", "[")
            return f"({text})" if is_receiver and text[0] in "!-" else text

        return _HOLE.sub(fill, template)

    def spec(self) -> dict[str, Any]:
        """Return a valid value for `FIELDS`, in which a few fields are missing."""
        choose, sample, number = self._random.choice, self._random.sample, self._random.randint

        def port(name: str) -> dict[str, Any]:
            return {"name": name, "number": number(0, 2), "tags": sample(_WORDS[:7], number(0, 3))}

        left = sample(_WORDS, number(0, 3))
        fields = {
            **{name: choose(_WORDS) for name in ("name", "namespace", "a-b", "free")},
            "mode": choose(["a", "auto"]),
            "note": choose([None, "a"]),
            "count": number(-1, 3),
            "ratio": choose([2, 0.5, -1234.5678, 0]),
            "on": choose([True, False]),
            "either": choose([1, "a", "50%"]),
            "data": choose(["YQ==", "YWJj"]),
            "wait": choose(["1d", "90s", "1h0.5s", "2 weeks"]),
            "since": choose(["2026-01-01T00:00:00Z", "1969-12-31T23:00:00.25-05:00"]),
            "day": "2026-03-01",
            "numbers": [number(-2, 3) for _ in range(number(0, 5))],
            "words": [choose(_WORDS) for _ in range(number(0, 4))],
            "left": left,
            "right": choose([left[::-1], sample(_WORDS, 2)]),
            "labels": {key: choose(_WORDS) for key in sample(["a", "ab", ""], number(0, 3))},
            "main": port("a"),
            "ports": [port(name) for name in sample(_WORDS, number(1, 3))],
            "extra": {"a": 1},
        }
        return {name: value for name, value in fields.items() if self._random.random() > 0.05}
