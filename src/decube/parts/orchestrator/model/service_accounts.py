"""The type and annotations of service account token Secrets, and the root CA ConfigMap's name."""

from typing import Final

TOKEN_SECRET_TYPE: Final = "kubernetes.io/service-account-token"  # noqa: S105 - not a secret
ACCOUNT_NAME_ANNOTATION: Final = "kubernetes.io/service-account.name"
ACCOUNT_UID_ANNOTATION: Final = "kubernetes.io/service-account.uid"
ROOT_CA_CONFIG_MAP: Final = "kube-root-ca.crt"
