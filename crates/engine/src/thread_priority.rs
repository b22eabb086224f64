//! Lowering the priority of background threads.
//!
//! Only a thread that holds no lock of the store may do this. Otherwise threads that wait for the
//! lock would be slowed down too.

/// About a tenth of a busy CPU, so that background work still completes.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Lowers the priority of the calling thread, and of threads that it starts. Only Linux has a
/// priority for each thread; elsewhere this has no effect.
pub(crate) fn lower_priority() {
    // A sandbox may forbid it. The thread then continues at normal priority.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(None, NICENESS);
}
