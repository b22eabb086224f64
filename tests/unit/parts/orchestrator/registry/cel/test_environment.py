"""Expressions have the functions that Kubernetes adds to CEL."""

from __future__ import annotations

import pytest
from cel_expr_python import cel

from decube.parts.orchestrator.registry.cel.environment import compile_expression

DATA = {"self": {"items": [2, 1, 2], "text": "a1b22", "size": "1500m"}}


@pytest.mark.parametrize(
    "expression",
    [
        "self.items.indexOf(2) == 0 && self.items.lastIndexOf(2) == 2 && self.items.indexOf(3) < 0",
        "self.text.indexOf('b') == 2 && self.text.findAll('[0-9]+') == ['1', '22']",
        "self.items.distinct().sort() == [1, 2] && self.text.reverse() == '22b1a'",
        "sets.equivalent(self.items, [1, 2]) && !sets.contains([1], self.items)",
        "sets.intersects(self.items, [1, 5]) && !sets.intersects(self.items, [5])",
        "quantity(self.size) == quantity('1.5') && !quantity(self.size).isInteger()",
        "quantity('1Gi').isGreaterThan(quantity('1G')) && quantity('8Ei').sign() == 1",
        "quantity(self.size).add(quantity('500m')).sub(1).asInteger() == 1 && !isQuantity('1 G')",
        "semver('1.10.0').compareTo(semver('1.9.0')) == 1 && !isSemver('v1.0')",
        "semver('1.0.0-rc.2').isLessThan(semver('1.0.0-rc.10')) && semver('1.2.3').minor() == 2",
        "semver('1.0.0-rc.2').isLessThan(semver('1.0.0'))",
        "url('https://me@example.com:80/a b?k=1').getHost() == 'example.com:80' && !isURL('a/b')",
        "url('/a b?k=1').getEscapedPath() == '/a%20b' && url('/?k=1').getQuery() == {'k': ['1']}",
        "ip('::1').family() == 6 && ip('::1').isLoopback() && ip('10.0.0.1').isGlobalUnicast()",
        "!isIP('::ffff:1.2.3.4') && !ip.isCanonical('2001:DB8::1')",
        "isCIDR('10.0.0.1/8') && !isCIDR('10.0.0.1')",
        "cidr('10.0.0.1/8').masked() == cidr('10.0.0.0/8') && cidr('::/0').ip() == ip('::')",
        "cidr('10.0.0.0/8').containsIP('10.1.0.1') && !cidr('10.0.0.0/8').containsIP(ip('::1'))",
        "!cidr('10.0.0.0/8').containsCIDR('10.0.0.0/7')",
        "!format.dns1123Label().validate(self.text).hasValue()",
        "format.dns1123Subdomain().validate('A').value()[0].contains('lowercase')",
        "self.?text.hasValue() && !self.?other.hasValue() && self.?text.value() == 'a1b22'",
    ],
)
def test_a_function_behaves_like_in_kubernetes(expression: str) -> None:
    assert compile_expression(expression, ("self",)).eval(data=DATA).plain_value() is True


@pytest.mark.parametrize(
    "expression", ["quantity(self.text).sign()", "quantity(self.size).asInteger()"]
)
def test_a_wrong_argument_is_an_error(expression: str) -> None:
    assert compile_expression(expression, ("self",)).eval(data=DATA).type() == cel.Type.ERROR
