//! Changes of the cluster's membership, which are only listed: the store always has one member.
//!
//! A learner can be added, but never starts. Everything is forgotten when the server stops.

use std::hash::{BuildHasher as _, RandomState};

use parking_lot::Mutex;

/// A listed member that never started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Learner {
    pub(crate) id: u64,
    pub(crate) peer_urls: Vec<String>,
}

/// Shared by all workers.
#[derive(Debug, Default)]
pub(crate) struct Members(Mutex<MemberChanges>);

/// The membership changes since the server started.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberChanges {
    /// etcd allows one learner.
    pub(crate) learner: Option<Learner>,
    /// Peer URLs of the member; `None`: the configured ones.
    pub(crate) peer_urls: Option<Vec<String>>,
    /// The version of a downgrade that is announced.
    pub(crate) downgrade_to: Option<String>,
}

impl Members {
    pub(crate) fn changes(&self) -> MemberChanges {
        self.0.lock().clone()
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut MemberChanges) -> T) -> T {
        change(&mut self.0.lock())
    }
}

impl Learner {
    pub(crate) fn new(peer_urls: Vec<String>) -> Self {
        Self { id: RandomState::new().hash_one(&peer_urls), peer_urls }
    }
}

/// The peer URLs in etcd's order; `None` if etcd rejects them.
pub(crate) fn checked_urls(urls: &[String]) -> Option<Vec<String>> {
    let mut urls: Vec<_> = urls.iter().map(|url| url.trim().to_owned()).collect();
    urls.sort();
    (!urls.is_empty() && urls.iter().all(|url| is_peer_url(url))).then_some(urls)
}

fn is_peer_url(url: &str) -> bool {
    let Some((scheme, address)) = url.split_once("://") else { return false };
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match scheme {
        "http" | "https" => has_port && !address.contains(['/', '?', '#']),
        "unix" | "unixs" => !address.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_have_a_known_scheme_and_a_port() {
        for (url, is_valid) in [
            ("http://10.0.0.1:2380", true),
            ("https://[::1]:2380", true),
            (" unix://socket ", true),
            ("http://10.0.0.1", false),
            ("http://10.0.0.1:2380/path", false),
            ("ftp://10.0.0.1:2380", false),
            ("10.0.0.1:2380", false),
            ("", false),
        ] {
            assert_eq!(checked_urls(&[url.to_owned()]).is_some(), is_valid, "{url:?}");
        }
        assert_eq!(checked_urls(&[]), None);
    }
}
