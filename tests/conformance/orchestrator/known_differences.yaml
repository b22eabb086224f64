# What `test_parity.py` tolerates: each reason, with regular expressions for `KIND: request: difference`.
# `docs/limits.md` lists these differences for users.
These kinds have no effect, and are only validated against their schema:
- "^(DeviceClass|DeviceTaintRule|Resource(Claim|ClaimTemplate|Slice)|FlowSchema|PriorityLevelConfiguration|StorageVersionMigration): (create|update|status) \\."
