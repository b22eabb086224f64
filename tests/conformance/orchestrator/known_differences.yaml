# What `test_parity.py` tolerates: each reason, with regular expressions for `KIND: request: difference`.
# `docs/limits.md` lists these differences for users.
These kinds have no effect, and are only validated against their schema:
- "^(DeviceClass|DeviceTaintRule|Resource(Claim|ClaimTemplate|Slice)|FlowSchema|PriorityLevelConfiguration|StorageVersionMigration): (create|update|status) \\."
Errors have the same code, but say more, or leave out Go's and etcd's internals:
- ": create with a version: \\.(body\\.reason|warning)"
- ": (JSON patch that fails|patch of another type|update with \\{'uid'.*): \\.body\\.(message|details)"
- ": patch, Strict: \\.body\\.(message|details)"
