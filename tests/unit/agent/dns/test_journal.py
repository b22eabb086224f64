"""The zone in a file."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.agent.dns.journal import DnsRecordsFile
from decube.agent.dns.zone import ClusterDnsZone, service_dns_records_by_name

if TYPE_CHECKING:
    from pathlib import Path


def load(file: Path) -> ClusterDnsZone:
    zone = ClusterDnsZone("cluster.local", "10.96.0.10")
    DnsRecordsFile(file, zone).load()
    return zone


async def test_the_file_has_the_last_records_and_stays_small(tmp_path: Path) -> None:
    file = tmp_path / "zone"
    zone = load(file)
    assert not zone.has_synced
    journal = DnsRecordsFile(file, zone)
    for number in range(1100):
        key = ("default", f"web{number % 3}")
        spec = {"clusterIP": f"10.96.1.{number % 250}", "ports": [{"name": "http", "port": 80}]}
        service = {"metadata": {"namespace": key[0], "name": key[1]}, "spec": spec}
        zone.replace_service_records(key, service_dns_records_by_name(service, (), zone.domain))
        await journal.save([key])
    zone.replace_service_records(key, {})
    await journal.save([key])
    assert file.stat().st_size < 300_000
    with file.open("ab") as torn:
        torn.write(b'["default", "web0", [["03')
    loaded = load(file)
    assert loaded.has_synced
    assert loaded.records_by_service == zone.records_by_service


async def test_a_large_headless_service_does_not_fill_the_disk(tmp_path: Path) -> None:
    """The limit counted lines, and each has all endpoints of a Service."""
    file, key = tmp_path / "zone", ("default", "exporter")
    zone = load(file)
    service = {"metadata": {"namespace": key[0], "name": key[1]}, "spec": {"clusterIP": "None"}}
    endpoints = [{"addresses": [f"10.240.{node}.2"]} for node in range(250)]
    slices = [{"addressType": "IPv4", "endpoints": endpoints}]
    zone.replace_service_records(key, service_dns_records_by_name(service, slices, zone.domain))
    journal = DnsRecordsFile(file, zone)
    for _ in range(20):
        await journal.save([key])
    assert file.stat().st_size < 500_000
