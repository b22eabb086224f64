"""Expressions have cel-go's values, errors and costs, and none can take unbounded work."""

from __future__ import annotations

import threading

import pytest

from decube.kube.cel.execution import run_with_cpu_budget
from decube.kube.cel.kubernetes.environment import BASE_ENVIRONMENT, CALL_COST_MAX
from decube.kube.cel.language.meter import CostLimitExceeded
from decube.kube.cel.language.program import EvaluationResult, Program, parse_and_type_check
from decube.kube.cel.language.syntax import CompileError
from decube.kube.cel.language.types import DYN

ENVIRONMENT = BASE_ENVIRONMENT.with_variables({"self": DYN})
DATA = {"items": [2, 1, 2], "text": "a1b22", "size": "1500m"}


def evaluate(source: str, value: object = DATA) -> EvaluationResult:
    return Program(parse_and_type_check(source, ENVIRONMENT)).evaluate(
        {"self": value}, CALL_COST_MAX
    )


@pytest.mark.parametrize(
    "source",
    [
        "(1 / 0 == 1 || true) && !(self.nothing && false) && [0, 1].exists(x, 1 / x == 1)",
        "-7 / 2 == -3 && -7 % 2 == -1 && dyn(1) == 1.0 && dyn(true) != 1 && 1u < 1.5",
        "cel.bind(n, size(self.items), cel.bind(unused, 1 / 0, n * n)) == 9",
        "{'a': 1}.transformMap(k, v, v + 1) == {'a': 2} && self.items.exists(i, v, i == v)",
        "self.items.indexOf(2) == 0 && self.items.lastIndexOf(2) == 2 && self.items.sum() == 5",
        "self.text.indexOf('b') == 2 && self.text.findAll('[0-9]+') == ['1', '22']",
        "self.text.indexOf('b', 9) == -1 && self.text.findAll('[0-9]', 2).size() == 2",
        "self.items.distinct().sort() == [1, 2] && lists.range(3).reverse().slice(0, 2) == [2, 1]",
        "[[1], [2, 3]].flatten().sortBy(x, -x) == [3, 2, 1]",
        "quantity(self.size) == quantity('1.5') && !quantity(self.size).isInteger()",
        "quantity('1Gi').isGreaterThan(quantity('1G')) && sign(quantity('8Ei')) == 1",
        "quantity('2k').add(quantity('5')).sub(1).asInteger() == 2004 && !isQuantity('1 G')",
        "semver('1.0.0-rc.2').isLessThan(semver('1.0.0-rc.10')) && !isSemver('v1.0')",
        "semver('1.0.0-rc.2').isLessThan(semver('1.0.0')) && semver('v1.02', true).minor() == 2",
        "url('https://me@example.com:80/a b?k=1').getHost() == 'example.com:80' && !isURL('a/b')",
        "url('/a b?k=1').getEscapedPath() == '/a%20b' && url('/?k=1').getQuery() == {'k': ['1']}",
        "ip('::1').family() == 6 && ip('::1').isLoopback() && ip('10.0.0.1').isGlobalUnicast()",
        "!isIP('::ffff:1.2.3.4') && !ip.isCanonical('2001:DB8::1') && string(ip('::1')) == '::1'",
        "cidr('10.0.0.1/8').masked() == cidr('10.0.0.0/8') && cidr('::/0').ip() == ip('::')",
        "cidr('10.0.0.0/8').containsIP('10.1.0.1') && !cidr('10.0.0.0/8').containsIP(ip('::1'))",
        "!cidr('10.0.0.0/8').containsCIDR('10.0.0.0/7') && !isCIDR('10.0.0.1')",
        "format.dns1123Label().validate(self.text).orValue([]).size() == 0",
        "format.named('dns1123Subdomain').value().validate('A').value()[0].contains('lowercase')",
        "!format.dns1035LabelPrefix().validate('web-').hasValue()",
        "format.uuid().validate('a') == optional.of(['does not match the UUID format'])",
        "self.?text.hasValue() && self.?other.more.orValue(1) == 1 && [?self.?other] == []",
    ],
)
def test_an_expression_is_true(source: str) -> None:
    assert evaluate(source)[:2] == (True, None)


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("self.other", "no such key: other"),
        ("self.items[3]", "index out of bounds: 3"),
        ("9223372036854775807 + self.items[0]", "integer overflow"),
        ("self.items.lowerAscii()", "no such overload: lowerAscii(list)"),
        ("quantity(self.size).asInteger()", "cannot convert value to integer"),
    ],
)
def test_an_evaluation_fails(source: str, message: str) -> None:
    assert str(evaluate(source).error) == message


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("self = 1", "1:6: Syntax error: token recognition error at: '= '\n | self = 1\n | .....^"),
        ("1 +\n 'a'", "1:3: found no matching overload for '_+_' applied to '(int, string)'"),
        ("[1, 'a']", "1:5: expected type 'int' but found 'string'"),
        ("duration('1d')", "1:10: invalid duration argument"),
        ("'%d'.format(['a'])", "decimal clause can only be used on integers, was given string"),
        pytest.param("(" * 5000 + "1" + ")" * 5000, "max recursion depth", id="parentheses"),
        pytest.param("self" + ".a" * 5000, "max recursion depth", id="selections"),
        pytest.param("[1]" + ".map(x, {x: x})" * 30, "too many parts", id="types"),
        pytest.param("self.?a" + ".optMap(x, x)" * 30, "is too large", id="copies"),
    ],
)
def test_an_expression_does_not_compile(source: str, message: str) -> None:
    with pytest.raises(CompileError) as raised:
        parse_and_type_check(source, ENVIRONMENT)
    assert message in str(raised.value)


def doubled(first: str, double: str, last: str) -> str:
    """Return an expression that costs little, and doubles a value 40 times."""
    return f"cel.bind(x, {first}, " + f"cel.bind(x, {double}, " * 40 + last + ")" * 41


@pytest.mark.parametrize(
    "source",
    [
        pytest.param(doubled("[1]", "x + x", "size(x)"), id="lists"),
        pytest.param(doubled("dyn('a')", "x + x", "size(x)"), id="strings"),
        pytest.param(doubled("dyn(1)", "dyn([x, x])", "x == x"), id="equality"),
        pytest.param(doubled("dyn(1)", "dyn([x, x])", "'%s'.format([x])"), id="format"),
        "cel.bind(x, lists.range(900), x.all(a, x.filter(b, false) == []))",
        "cel.bind(x, lists.range(900).map(i, 'aaa').join(), x.replace('', x))",
    ],
)
def test_work_that_costs_little_is_limited_too(source: str) -> None:
    outcome = Program(parse_and_type_check(source, ENVIRONMENT)).evaluate({}, 30_000)
    assert isinstance(outcome.error, CostLimitExceeded)


async def test_only_long_evaluations_leave_the_event_loop() -> None:
    program = Program(parse_and_type_check("self.all(a, self.exists_one(b, a == b))", ENVIRONMENT))

    async def thread_of_evaluation(count: int) -> threading.Thread:
        def work() -> threading.Thread:
            assert program.evaluate({"self": list(range(count))}, CALL_COST_MAX).value is True
            return threading.current_thread()

        return await run_with_cpu_budget(work)

    assert await thread_of_evaluation(10) is threading.current_thread()
    assert await thread_of_evaluation(150) is not threading.current_thread()
