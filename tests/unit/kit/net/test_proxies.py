"""The proxy variables have the exceptions of Go's `httpproxy` and of Python's `urllib`."""

from __future__ import annotations

import pytest

from decube.kit.net.proxies import Proxy, parse_proxy, proxy_url_for


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("", "localhost 127.0.0.2:8 [::1] [::ffff:127.0.0.1]", "a.test 192.0.2.7"),
        ("*", "a.test 192.0.2.7", ""),
        (" A.test , ,", "a.test b.A.test:8443", "ba.test"),
        (".a.test,*.b.test", "a.test x.a.test x.b.test", "xa.test b.test"),
        ("[2001:db8::1]", "[2001:db8::1]:8443", "[2001:db8::2]"),
        ("a.test:443,b.test:8443", "a.test x.b.test:8443", "a.test:8443 b.test"),
        ("192.0.2.7", "192.0.2.7:8443", "192.0.2.70"),
        ("192.0.2.9/24,2001:db8::/32", "192.0.2.7 [2001:db8::1]", "192.0.3.7 [2001:db9::1] a.test"),
        ("2001:DB8:0::1,[2001:db8::2]:8", "[2001:db8::1] [2001:db8::2]:8", "[2001:db8::2]"),
        ("bücher.test", "xn--bcher-kva.test bücher.test", "bucher.test"),
        (":443,.2.7,192.0.2.0/33,https://a.test", "", "a.test 192.0.2.7"),
    ],
)
def test_no_proxy_lists_the_exceptions(no_proxy: str, direct: str, proxied: str) -> None:
    """Networks and ports were ignored, and an executor sent loopback through the proxy."""
    environment = {"HTTPS_PROXY": "proxy:3128", "no_proxy": no_proxy}
    hosts = f"{direct} {proxied}".split()
    assert [host for host in hosts if proxy_url_for(f"https://{host}/", environment)] == (
        proxied.split()
    )


@pytest.mark.parametrize(
    ("environment", "own", "of_go"),
    [
        ({"HTTP_PROXY": "a"}, "", ""),
        ({"HTTPS_PROXY": "a", "https_proxy": "b"}, "b", "a"),
        ({"HTTPS_PROXY": "", "https_proxy": "b"}, "b", "b"),
        ({"HTTPS_PROXY": "a", "https_proxy": ""}, "", "a"),
        ({"HTTPS_PROXY": "a", "NO_PROXY": ".a.test"}, "", "a"),
        ({"HTTPS_PROXY": "a", "NO_PROXY": "b.test", "no_proxy": "a.test"}, "", "a"),
        ({"HTTPS_PROXY": "a", "NO_PROXY": "a.test", "no_proxy": "b.test"}, "", ""),
    ],
)
def test_where_go_differs_python_decides(environment: dict[str, str], own: str, of_go: str) -> None:
    """Installations rely on the choice of `urllib`."""
    assert proxy_url_for("https://a.test", environment) == own
    assert proxy_url_for("https://a.test", environment, like_go=True) == of_go


@pytest.mark.parametrize("password", ["a/b", "12/b", "#b", "a?b", "a@b", "[a]"])
def test_a_password_needs_no_percent_encoding(password: str) -> None:
    """As in `urllib`. Otherwise the user's name could be taken for the proxy."""
    assert parse_proxy(f"http://ada:{password}@proxy/") == Proxy(
        "http", "proxy", 80, "ada", password
    )


def test_a_proxy_needs_no_scheme_or_port() -> None:
    assert parse_proxy("proxy:3128") == Proxy("http", "proxy", 3128)
    assert parse_proxy("SOCKS5://a:b%2F@[::1]/") == Proxy("socks5", "::1", 1080, "a", "b/")


@pytest.mark.parametrize("url", ["ftp://a:hunter@proxy", "http://a:hunter@proxy:x", "http://"])
def test_an_invalid_proxy_is_reported_without_its_password(url: str) -> None:
    with pytest.raises(ValueError, match="the proxy's address") as raised:
        parse_proxy(url)
    assert "hunter" not in str(raised.value)
