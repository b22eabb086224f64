"""Authentication, authorization and the audit log, for every API."""
