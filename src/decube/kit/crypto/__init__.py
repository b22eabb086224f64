"""X.509 certificates, a small CA, PEM files, and authenticated encryption of values."""
