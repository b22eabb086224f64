//! What the crash tests share: seeded choices, a script of writes, and the log that it writes.

pub(crate) mod dice;
pub(crate) mod script;
pub(crate) mod tape;
