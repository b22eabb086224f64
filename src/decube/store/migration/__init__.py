"""Live migration of one etcd-compatible store to another, while clients keep writing.

Invariant: at the target, all keys before `cursor` are as they were at the source at `revision`. The
copy advances the cursor page by page, and replays the changes of the keys before it in between, so
a compaction at the source does not disturb it. The target stores both values in a `record`, so that
an interrupted migration resumes.
"""

from __future__ import annotations
