"""The formats of CRDs accept the same strings as in Kubernetes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.orchestrator.api_servers import Request

from decube.kube.validation.string_formats import FORMAT_CHECKS

if TYPE_CHECKING:
    from tests.support.orchestrator.api_servers import RealApiServer

ISBNS = ["0321751043", "0321751044", "0-8044-2957-X", "080442957x", "978-0321751041", "", "1"]
ISBNS += ["978 0321751042", "03217510430"]
IPS = ["10.0.0.1", "010.0.0.001", "10.0.0.256", "10.0.1", "::1", "fe80::1%eth0", "::ffff:1.2.3.4"]
IPS += ["", "00001::", "::ffff:01.2.3.4", "0.0.0.0", "1::2::3", " ::1", "::1\0"]  # noqa: S104
TEXTS = {
    "byte": ["", "YQ==", "YQ", "YWJj\nYWJj", "YWJj\n", "-_-_", "YR==", "===="],
    "cidr": [
        *(f"{ip}/8" for ip in IPS),
        *("10.0.0.0/255.0.0.0", "10.0.0.0/008", "10.0.0.0/33", "::/128", "::/129", "::/", "::"),
        *("::/+1", "::/0", "::/" + "9" * 5000),
    ],
    "date": ["2024-02-29", "2023-02-29", "20240101", "2024-W01-1", "2024-1-1", ""],
    "datetime": [
        *("2024-01-01t00:00:00z", "2024-01-01T00:00:00.123456789+01:00", "2024-01-01T00:00:00"),
        *("2024-01-01T24:00:00Z", "2024-02-30T00:00:00Z", "2024-01-01T00:00:00,5Z", ""),
        *("2024-01-01 00:00:00Z", "2024-01-01T23:59:60Z", "2024-01-01T00:00:00+25:00"),
    ],
    "duration": ["0", "0d", "5", "-1.5h", "5 minutes", "1D", "PT5M", "2hrs", "1y", "1y 2d", ""],
    "email": ["a@b", "A <a@b.c>", "a", ""],
    "hexcolor": ["#fff", "FFFFFF", "#ffff"],
    "hostname": ["a", "a.example.com", "-a.com", "a..com", "a_b.com", "bücher.de", ""],
    "ipv4": IPS,
    "ipv6": IPS,
    "mac": [
        *(":".join(["0a"] * count) for count in (5, 6, 7, 8, 20)),
        *(".".join(["0A1b"] * count) for count in (2, 3, 4, 5, 10)),
        *("00-00-5e-00-53-01", "00-00:5e-00-53-01", "00005e005301"),
    ],
    "uri": ["not a uri", "", "/a b", "http://a:x/", "/%zz", "a:b", "https://a/b?c#d", "*", "a/b"],
    "bsonobjectid": ["507f1f77bcf86cd799439011", "507F1F77BCF86CD799439011", "507f", "g" * 24],
    "creditcard": [
        *("4111-1111-1111-1111", "4111111111111112", "x5555555555554444", "378282246310005"),
        *("6011111111111117", "30569309025904", "3530111333300000", "0" * 16, "4222222222222"),
    ],
    "isbn": ISBNS,
    "isbn10": ISBNS,
    "isbn13": ISBNS,
    "rgbcolor": ["rgb(0,109, 255 )", "rgb(0,0,256)", "rgb(01,0,0)", "RGB(0,0,0)", "rgb(0,0)"],
    "ssn": ["111-11-1111", "111 11-1111", "111111111", "111-111111"],
}


def test_formats_accept_the_same_strings(real: RealApiServer) -> None:
    """CRDs with these formats were rejected. The real server validates each text as a default."""
    cases = [(name, text) for name, texts in TEXTS.items() for text in texts]
    properties = {
        f"p{index}": {"type": "string", "format": name, "default": text}
        for index, (name, text) in enumerate(cases)
    }
    schema = {"openAPIV3Schema": {"type": "object", "properties": properties}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "texts", "kind": "Text"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All"
    definition = {"metadata": {"name": "texts.example.com"}, "spec": spec}
    message = real.send(Request("POST", path, definition)).item["message"]
    rejected = {case for index, case in enumerate(cases) if f"[p{index}]" in message}
    assert {(name, text) for name, text in cases if not FORMAT_CHECKS[name](text)} == rejected
