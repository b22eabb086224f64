//! Rejected peers and the reason, logged once per peer.

use std::collections::VecDeque;
use std::error::Error;
use std::net::IpAddr;

use parking_lot::Mutex;
use tonic::Status;

/// Older entries are forgotten, and then logged again.
const ENTRIES_MAX: usize = 32;

/// The rejections that were logged.
#[derive(Default)]
pub(crate) struct Rejections {
    logged: Mutex<VecDeque<(IpAddr, String)>>,
}

impl Rejections {
    /// Logs a rejection if it is new.
    pub(crate) fn log(&self, from: IpAddr, reason: String) {
        let mut logged = self.logged.lock();
        if logged.iter().any(|known| *known == (from, reason.clone())) {
            return;
        }
        tracing::warn!(%from, reason, "a peer was refused; this is logged once");
        logged.truncate(ENTRIES_MAX - 1);
        logged.push_front((from, reason));
    }
}

/// An error with its causes.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let more = error.to_string();
        // Some errors repeat the text of their cause.
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = error.source();
    }
    text
}

/// The message of a status, or the error of the connection with its causes.
pub(crate) fn reason(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), chain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn an_error_has_its_causes_without_repetition() {
        let inner = io::Error::other("received fatal alert: UnknownCA");
        let outer = Status::from_error(Box::new(io::Error::other(inner)));
        assert_eq!(reason(&outer), "received fatal alert: UnknownCA");
        assert_eq!(reason(&Status::unavailable("gone")), "gone");
    }

    #[test]
    fn only_the_latest_rejections_are_remembered() {
        let rejections = Rejections::default();
        let from = IpAddr::from([127, 0, 0, 1]);
        for number in 0..100 {
            rejections.log(from, (number % 50).to_string());
            rejections.log(from, (number % 50).to_string());
        }
        let logged = rejections.logged.lock();
        assert_eq!(logged.len(), ENTRIES_MAX);
        assert_eq!(logged.front().map(|(_, reason)| reason.as_str()), Some("49"));
    }
}
