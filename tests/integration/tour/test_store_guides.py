"""The guides to replication, migration, engines, TLS and etcd's programs work as written."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.store.tikv import TikvStandIn

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Machine, Terminal

pytestmark = pytest.mark.slow
ETCD = "etcd --listen-client-urls {0}:2379 --advertise-client-urls {0}:2379"
MIGRATE = "decube migrate --from http://10.0.0.1:2379 --to http://10.0.0.2:2379"
ENTER = {"Press Enter": ""}
UP = "decube up --config config.yaml"


def test_replication(tmp_path: Path) -> None:
    with Guide("replication.md", tmp_path, {"node-1": "10.0.0.1", "node-2": "10.0.0.2"}) as guide:
        machines = [guide.add_machine(reason="it starts and stops its server") for _ in range(2)]
        first, second = (machine.terminal for machine in machines)
        settings = guide.text("node:")
        (machines[0].home / "config.yaml").write_text(settings)
        settings = settings.replace("id: node-1", "id: node-2").replace("[node-2", "[node-1")
        (machines[1].home / "config.yaml").write_text(settings.replace("primary", "standby"))
        first.run(UP)
        second.run(UP)
        first.run("decube kv put orders/1016 paid")
        second.wait_for("decube kv get orders/1016", "paid")
        first.wait_for("decube replication status", "0.000 s")
        guide.placeholders["4711"] = "..."
        guide.run("decube replication status", first)

        second.stop()
        first.run("decube kv put orders/1017 paid")
        first.stop()
        second.run(UP)
        (promote,) = guide.commands("decube replication promote")
        assert "the primary. Continue?" in second.run(promote, typed={"[y/N]": "y"})
        first.run(UP)
        first.wait_for("decube replication status", ".frames")
        guide.placeholders |= {
            "tail-1-00000000000000000042.frames": "tail-1-*.frames",
            "42 2026-11-20T08:15:30.000000Z revision=41": "... revision=...",
        }
        guide.run("decube store dump-log", first)

        second.wait_for("decube replication status", "0.000 s")
        demote, promote = guide.commands("decube replication demote")
        second.run(demote)
        first.run(promote)
        first.run("decube kv put orders/1017 paid")


def test_migrate(tmp_path: Path) -> None:
    with Guide("from-etcd.md", tmp_path) as guide:
        tools = ("etcd 3.7", "etcdctl", "etcdutl")
        machines = [guide.add_machine(*tools, reason="it starts etcd or DeCube") for _ in range(2)]
        old, new = (machine.terminal for machine in machines)
        old.run(ETCD.format("http://10.0.0.1"))
        old.run("etcdctl --endpoints 10.0.0.1:2379 put /app/greeting hello")
        guide.run("decube up", new)
        guide.run(f"{MIGRATE} --dry-run", new)
        assert "switched" in guide.run(f"{MIGRATE}\n", new, typed=ENTER)
        assert "hello" in new.run("etcdctl --endpoints 10.0.0.2:2379 get /app/greeting")
        without_users, with_users = guide.commands("decube kv alarm disarm")
        old.run(without_users)
        restart_empty(guide, new)
        guide.run(f"{MIGRATE} --prefix", new, typed=ENTER)
        assert "hello" in new.run("etcdctl --endpoints 10.0.0.2:2379 get /team/app/greeting")
        new.run("decube certs init && decube certs issue --name db --host 10.0.0.1,10.0.0.2")
        restart_empty(guide, new, f"{tls_options('db')} --set security.ca_file=certs/ca.pem")
        old.run("etcdctl --endpoints 10.0.0.1:2379 put /decube/jobs/a {}")
        assert "switched" in guide.run("decube certs issue --name ada", new, typed=ENTER)
        old.run("etcdctl --endpoints 10.0.0.1:2379 del /decube/jobs/a")

        for command in ("user add root:secret", "user grant-role root root", "auth enable"):
            old.run(f"etcdctl --endpoints 10.0.0.1:2379 {command}")
        old.run(with_users, typed={"Password": "secret"})
        migrate_users_over_tls(guide, *machines)

        new.run(f"{ETCD.format('http://10.0.0.2')} --data-dir /var/lib/etcd")
        save, restore = guide.commands("etcdctl --endpoints http://10.0.0.2:2379 snapshot save")
        new.run(save)
        new.stop()
        new.run(f"rm -r /var/lib/etcd; {restore}")
        new.run(f"{ETCD.format('http://10.0.0.2')} --data-dir /var/lib/etcd")
        assert '"revision":500000' in new.run("etcdctl --endpoints 10.0.0.2:2379 get a -w json")


def restart_empty(guide: Guide, new: Terminal, options: str = "") -> None:
    new.stop()
    new.run("rm -r /var/lib/decube")
    (start,) = guide.commands("decube up")
    new.run(f"{start} {options}")


def tls_options(name: str) -> str:
    settings = ("tls_enabled=true", f"cert_file=certs/{name}.pem", f"key_file=certs/{name}.key")
    return " ".join(f"--set security.{setting}" for setting in settings)


def migrate_users_over_tls(guide: Guide, old: Machine, new: Machine) -> None:
    new.terminal.run("cp certs/ca.pem .; echo secret > root.txt; echo root:secret > users.txt")
    restart_empty(guide, new.terminal, tls_options("db"))
    old.terminal.stop()
    files = f"--cert-file {new.home}/certs/db.pem --key-file {new.home}/certs/db.key"
    old.terminal.run(f"{ETCD.format('https://10.0.0.1')} {files}")
    guide.run("decube migrate --from https", new.terminal, typed=ENTER)
    client = "etcdctl --endpoints https://10.0.0.2:2379 --cacert ca.pem --user root:secret"
    assert "hello" in new.terminal.run(f"{client} get /app/greeting")
    new.terminal.stop()


def test_tikv(tmp_path: Path) -> None:
    """The stand-in for TiKV listens only on loopback, so both stores are on one machine."""
    with (
        closing(LoopbackOnly()) as network,
        network.entered(),
        TikvStandIn() as cluster,
        Guide("tikv.md", tmp_path) as guide,
    ):
        machine = guide.add_machine(network=network, reason="it configures and starts two servers")
        guide.placeholders |= {
            "10.0.1.1:2379, 10.0.1.2:2379, 10.0.1.3:2379": cluster.address,
            "10.0.0.1": "127.0.0.1",
            "10.0.0.9": "127.0.0.9",
        }
        (machine.home / "config.yaml").write_text(guide.text("store:"))
        terminal = machine.terminal
        terminal.run(UP)
        ports = "--etcd-address 127.0.0.9:2379 --rest-address :8081 --grpc-address :9091"
        terminal.run(f"decube up --data-dir old {ports}")
        terminal.run("decube kv put greeting hello --endpoints 127.0.0.9:2379")
        guide.run("decube migrate", terminal, typed=ENTER)
        assert "hello" in terminal.run("decube kv get greeting")


def test_large_stores(tmp_path: Path) -> None:
    with Guide("large-stores.md", tmp_path) as guide:
        machine = guide.add_machine(reason="it changes the engine of its server")
        (machine.home / "config.yaml").write_text(guide.text("store:"))
        terminal = machine.terminal
        terminal.run("decube up")
        terminal.run("decube kv put greeting hello")
        terminal.stop()
        terminal.run(UP)
        assert "engine disk" in terminal.run("decube status")
        assert "hello" in terminal.run("decube kv get greeting")


def test_etcd_programs(tmp_path: Path) -> None:
    with Guide("etcd-programs.md", tmp_path, {"db.internal": "127.0.0.1"}) as guide:
        terminal = guide.add_machine("etcdctl", reason="the guide has users of etcd").terminal
        terminal.run("decube certs init && decube certs issue --name db --host db.internal")
        terminal.run(f"decube up {tls_options('db')}")
        passwords = {"assword": "secret"}
        guide.run("export ETCDCTL_ENDPOINTS", terminal, typed=passwords)
        guide.run("as-root put /skydns", terminal, typed=passwords)
        terminal.run("etcdctl --user patroni:secret put /service/db/leader one")
        assert terminal.attempt("etcdctl --user patroni:secret get /skydns/").code == 1


def test_tls(tmp_path: Path) -> None:
    with Guide("tls.md", tmp_path) as guide:
        machine = guide.add_machine("etcdctl", reason="the guide starts the server with its own CA")
        server, client = machine.terminal, machine.open_terminal()
        guide.run("decube certs init", server)
        assert "hello" in guide.run("export DECUBE_CACERT", client)
        server.stop()
        guide.placeholders["..."] = f"--data-dir ./data {tls_options('node-1')}"
        assert "healthy" in guide.run("decube certs issue --name alice", client)
        assert client.attempt("decube status").code != 0
        client.run("rm certs/node-1.*")
        guide.run("decube certs issue --name node-1", client)
