"""CoreDNS answers with the records that its etcd plugin finds in the store."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import dns.exception
import dns.resolver
import pytest
from tests.support.node import ServerProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.etcd.secured_port import SecuredPort

pytestmark = pytest.mark.slow
CONFIGURATION = """\
demo.test:{dns} {{
    bind 127.0.0.1
    errors
    etcd {{
        path /skydns
        endpoint https://{store}
        tls {ca_file}
        credentials coredns {password}
    }}
}}
.:{dns} {{
    bind 127.0.0.1
    health 127.0.0.1:{health}
}}
"""


def test_names_of_the_store_are_answered(
    port: SecuredPort, tmp_path: Path, servers: list[ServerProcess]
) -> None:
    password = port.add_user("coredns", "/skydns/")
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = ["127.0.0.1"], free_port()
    health = free_port()
    file = tmp_path / "Corefile"
    file.write_text(
        CONFIGURATION.format(
            dns=resolver.port,
            health=health,
            store=port.address,
            ca_file=port.ca_file,
            password=password,
        )
    )
    coredns = ServerProcess(
        [str(require("coredns")), "-conf", str(file)],
        f"http://127.0.0.1:{health}/health",
        tmp_path / "coredns.log",
    )
    servers.append(coredns)
    coredns.ensure_started()

    def answer(kind: str = "A") -> list[str]:
        try:
            return sorted(record.to_text() for record in resolver.resolve("www.demo.test", kind))
        except dns.exception.DNSException as error:
            return [type(error).__name__]

    def put(name: str, **record: object) -> None:
        port.etcdctl("put", f"/skydns/test/demo/www/{name}", json.dumps(record))

    wait_until(lambda: answer() == ["NXDOMAIN"], "the name is unknown")
    put("one", host="192.0.2.1", ttl=60)
    assert answer() == ["192.0.2.1"]
    put("two", host="192.0.2.2", port=8080, priority=10)
    assert answer() == ["192.0.2.1", "192.0.2.2"]
    assert "8080 two.www.demo.test." in answer("SRV")[-1]
    port.restart()
    port.etcdctl("del", "/skydns/test/demo/www/one")
    wait_until(lambda: answer() == ["192.0.2.2"], "the name has one address")
