"""The strategy of PodCertificateRequests, with which a node asks for a pod's certificate."""

from __future__ import annotations

import base64
from datetime import datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from decube.kit.clock import SystemClock
from decube.kube.api import (
    PodCertificateRequest,
    PodCertificateRequestSpec,
    PodCertificateRequestStatus,
)
from decube.kube.field_errors import IMMUTABLE, OMITTED, FieldErrorList
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_conditions
from decube.kube.validation.signers import (
    POD_CERTIFICATE_LIFETIME_S_MIN,
    pod_certificate_lifetime_s_max,
    validate_pod_certificate_annotations,
    validate_signer_name,
)
from decube.kube.validation.values import validate_string_format
from decube.registry.strategies.base import Strategy

_DEFAULT_LIFETIME_S: Final = 24 * 3600
_UID_BYTES_MAX: Final = 128
_REQUEST_BYTES_MAX: Final = 10 * 1024
_CHAIN_BYTES_MAX: Final = 100 * 1024
_CURVES: Final = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_RSA_BITS: Final = (3072, 4096)
_DECISIONS: Final = ("Issued", "Denied", "Failed")
_CLOCK_SKEW_MAX: Final = timedelta(minutes=5)
_REFRESH_MARGIN: Final = timedelta(minutes=10)
_REQUIRED_TIMES: Final = {
    "notBefore": "consistent with the issued certificate",
    "notAfter": "consistent with the issued certificate",
    "beginRefreshAt": "in the range [notbefore+10min, notafter-10min]",
}
_REQUEST_PATH: Final = "spec.stubPKCS10Request"
_CHAIN_PATH: Final = "status.certificateChain"


class PodCertificateRequestStrategy(Strategy[PodCertificateRequest]):
    """The strategy of PodCertificateRequests, which are immutable once issued, denied or failed."""

    has_generation = False

    def set_defaults(self, request: PodCertificateRequest) -> None:
        """Default `maxExpirationSeconds` to a day."""
        request["spec"].setdefault("maxExpirationSeconds", _DEFAULT_LIFETIME_S)

    def validate_create(self, request: PodCertificateRequest, errors: FieldErrorList) -> None:
        """Validate the pod's identity and key, like `ValidatePodCertificateRequestCreate`."""
        spec = request["spec"]
        validate_signer_name(spec["signerName"], "spec.signerName", errors)
        annotations = spec.get("unverifiedUserAnnotations", {})
        validate_pod_certificate_annotations(annotations, "spec.unverifiedUserAnnotations", errors)
        for subject, name, uid in (
            ("pod", spec["podName"], spec["podUID"]),
            ("serviceAccount", spec["serviceAccountName"], spec["serviceAccountUID"]),
            ("node", spec["nodeName"], spec["nodeUID"]),
        ):
            validate_string_format(name, formats.subdomain, f"spec.{subject}Name", errors)
            if not uid:
                errors.invalid(f"spec.{subject}UID", uid, "must not be empty")
            elif len(uid) > _UID_BYTES_MAX:
                errors.too_long(f"spec.{subject}UID", _UID_BYTES_MAX)
        lowest_s = POD_CERTIFICATE_LIFETIME_S_MIN
        highest_s = pod_certificate_lifetime_s_max(spec["signerName"])
        if not lowest_s <= (lifetime_s := spec["maxExpirationSeconds"]) <= highest_s:
            detail = f"must be in the range [{lowest_s}, {highest_s}]"
            errors.invalid("spec.maxExpirationSeconds", lifetime_s, detail)
        _parse_stub_pkcs10_request(spec, errors)

    def validate_against_old_object(
        self, request: PodCertificateRequest, old: PodCertificateRequest, errors: FieldErrorList
    ) -> None:
        """Validate that the spec is unchanged."""
        if request["spec"] != {"maxExpirationSeconds": _DEFAULT_LIFETIME_S} | old["spec"]:
            errors.invalid("spec", request["spec"], IMMUTABLE)

    def validate_status_update(
        self, request: PodCertificateRequest, old: PodCertificateRequest, errors: FieldErrorList
    ) -> None:
        """Validate the status that a signer sets to issue, deny or fail the request."""
        status, old_status = request["status"], old.get("status", {})
        _validate_conditions(status, errors)
        if errors or status == old_status:
            return
        if old_status.get("conditions"):
            detail = "immutable after PodCertificateRequest is issued, denied, or failed"
        elif not status.get("conditions"):
            detail = 'status is immutable unless transitioning to "Issued", "Denied", or "Failed"'
        elif status["conditions"][0]["type"] == "Issued":
            _validate_issued_certificate(request["spec"], status, errors)
            return
        elif status.keys() == {"conditions"}:
            return
        else:
            detail = (
                "non-condition status fields must be empty when denying or failing the "
                "PodCertificateRequest"
            )
        errors.invalid("status", OMITTED, detail)


def _parse_stub_pkcs10_request(
    spec: PodCertificateRequestSpec, errors: FieldErrorList
) -> x509.CertificateSigningRequest | None:
    """Parse the CSR in `spec.stubPKCS10Request`. If invalid, add a field error and return None."""
    encoded = base64.b64decode(spec.get("stubPKCS10Request") or "")
    if not encoded:
        detail = (
            "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set"
        )
        errors.invalid("spec", OMITTED, detail)
        return None
    if len(encoded) > _REQUEST_BYTES_MAX:
        errors.too_long(_REQUEST_PATH, _REQUEST_BYTES_MAX)
        return None
    try:
        request = x509.load_der_x509_csr(encoded)
        key = request.public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        errors.invalid(_REQUEST_PATH, OMITTED, "must be a valid PKCS#10 CSR")
        return None
    if isinstance(key, ec.EllipticCurvePublicKey) and not isinstance(key.curve, _CURVES):
        detail = "elliptic public keys must use curve P256, P384, or P521"
        errors.invalid(_REQUEST_PATH, f"curve {key.curve.name}", detail)
    elif isinstance(key, rsa.RSAPublicKey) and key.key_size not in _RSA_BITS:
        detail = "RSA keys must have modulus size 3072 or 4096"
        errors.invalid(_REQUEST_PATH, f"{key.key_size}-bit modulus", detail)
    elif not isinstance(
        key, (ec.EllipticCurvePublicKey, rsa.RSAPublicKey, ed25519.Ed25519PublicKey)
    ):
        detail = "unknown public key type; supported types are Ed25519, ECDSA, and RSA"
        errors.invalid(_REQUEST_PATH, OMITTED, detail)
    elif not request.is_signature_valid:
        errors.invalid(_REQUEST_PATH, OMITTED, "invalid signature")
    else:
        return request
    return None


def _validate_conditions(status: PodCertificateRequestStatus, errors: FieldErrorList) -> None:
    for index, condition in enumerate(status.get("conditions", ())):
        path = f"status.conditions[{index}]"
        if condition["type"] not in _DECISIONS:
            errors.unsupported(f"{path}.type", condition["type"], _DECISIONS)
        elif index:
            detail = 'There may be at most one condition with type "Issued", "Denied", or "Failed"'
            errors.invalid(f"{path}.type", condition["type"], detail)
        if condition["status"] != "True":
            errors.unsupported(f"{path}.status", condition["status"], ("True",))
    validate_conditions(status.get("conditions", ()), "status.conditions", errors)


def _validate_issued_certificate(
    spec: PodCertificateRequestSpec, status: PodCertificateRequestStatus, errors: FieldErrorList
) -> None:
    """Validate `status.certificateChain`: its leaf must be for the requested public key."""
    chain = status.get("certificateChain", "")
    if len(chain) > _CHAIN_BYTES_MAX:
        errors.too_long(_CHAIN_PATH, _CHAIN_BYTES_MAX)
        return
    if (request := _parse_stub_pkcs10_request(spec, errors)) is None:
        return
    if "-----BEGIN " not in chain:
        problem = "issued certificate chain must contain at least one certificate"
    elif chain.count("-----BEGIN ") != chain.count("-----BEGIN CERTIFICATE-----"):
        problem = "issued certificate chain must consist entirely of CERTIFICATE PEM blocks"
    else:
        try:
            leaf, *_ = x509.load_pem_x509_certificates(chain.encode())
            if leaf.public_key() == request.public_key():
                _validate_validity_period(leaf, spec, status, errors)
                return
            problem = "leaf certificate was not issued to the requested public key"
        except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
            problem = "a certificate does not parse as valid X.509"
    errors.invalid(_CHAIN_PATH, chain, problem)


def _validate_validity_period(
    leaf: x509.Certificate,
    spec: PodCertificateRequestSpec,
    status: PodCertificateRequestStatus,
    errors: FieldErrorList,
) -> None:
    """Validate an issued certificate's lifetime, and that the status timestamps agree with it."""
    for field, condition in _REQUIRED_TIMES.items():
        if not status.get(field):
            errors.required(f"status.{field}", f"must be present and {condition}")
    if errors:
        return
    start, end = leaf.not_valid_before_utc, leaf.not_valid_after_utc
    refresh = datetime.fromisoformat(status["beginRefreshAt"])
    lifetime_s = (end - start).total_seconds()
    lifetime_s_max = spec.get("maxExpirationSeconds", _DEFAULT_LIFETIME_S)
    encoded = "must be set to the {} time encoded in the leaf certificate"
    if datetime.fromisoformat(status["notBefore"]) != start:
        errors.invalid("status.notBefore", status["notBefore"], encoded.format("NotBefore"))
    elif abs(start - SystemClock().now()) >= _CLOCK_SKEW_MAX:
        detail = "must be set to within 5 minutes of kube-apiserver's current time"
        errors.invalid("status.notBefore", status["notBefore"], detail)
    elif datetime.fromisoformat(status["notAfter"]) != end:
        errors.invalid("status.notAfter", status["notAfter"], encoded.format("NotAfter"))
    elif lifetime_s < POD_CERTIFICATE_LIFETIME_S_MIN:
        errors.invalid(_CHAIN_PATH, OMITTED, "leaf certificate lifetime must be >= 1 hour")
    elif lifetime_s > lifetime_s_max:
        detail = (
            f"leaf certificate lifetime must be <= spec.maxExpirationSeconds ({lifetime_s_max})"
        )
        errors.invalid(_CHAIN_PATH, OMITTED, detail)
    elif not start + _REFRESH_MARGIN <= refresh <= end - _REFRESH_MARGIN:
        is_early = refresh < start + _REFRESH_MARGIN
        bound = "after status.notBefore" if is_early else "before status.notAfter"
        detail = f"must be at least 10 minutes {bound}"
        errors.invalid("status.beginRefreshAt", status["beginRefreshAt"], detail)
