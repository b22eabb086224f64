//! The keys of the server's own data, and which of them stay open on a guarded store.

use decube_engine::HiddenKeys;

/// Begins the keys of all objects.
pub(super) const ROOT: &[u8] = b"/decube/";

/// The first key after those that begin with [`ROOT`].
const AFTER_ROOT: &[u8] = b"/decube0";

/// The keys with the secrets of the servers, the strongest first. They exist while access control
/// is on, once the orchestrator has run, and while the store has jobs.
pub(crate) const SECRETS: [&[u8]; 3] = [
    b"/decube/access/server-secret",
    b"/decube/kubernetes/server-secret",
    b"/decube/jobs-server-secret",
];

/// The range of the jobs' definitions.
pub(super) const JOBS: (&[u8], &[u8]) = (b"/decube/jobs/", b"/decube/jobs0");

/// Begins the keys of the Kubernetes API's objects, except pods.
pub(super) const KUBERNETES: &[u8] = b"/decube/kubernetes/";

/// Begins the keys of pods, which the flat API has too.
pub(super) const PODS: &[u8] = b"/decube/pods/";

/// Begin the keys from which executors get commands to run.
pub(super) const COMMANDS: [&[u8]; 5] = [
    b"/decube/executors/",
    b"/decube/job-secrets/",
    b"/decube/jobs/",
    b"/decube/runs/",
    b"/decube/schedules/",
];

/// Begin the keys that no guarded API trusts. All other keys below [`ROOT`] are guarded, so a new
/// kind of object is safe without a change here.
pub(super) const OPEN: [&[u8]; 6] = [
    b"/decube/lease-names/",
    b"/decube/leases/",
    b"/decube/locks/",
    b"/decube/migration",
    b"/decube/restore-in-progress",
    b"/decube/tables/",
];

/// The range end that means "all keys from the first one".
const FROM_KEY: &[u8] = b"\0";

/// One key, or a range in etcd's notation.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) range_end: &'a [u8],
}

impl<'a> Keys<'a> {
    pub(super) fn single(key: &'a [u8]) -> Self {
        Self { key, range_end: &[] }
    }

    /// Whether one of them can begin with `prefix`.
    pub(super) fn overlap(self, prefix: &[u8]) -> bool {
        let begins_in_time = self.key < prefix || self.key.starts_with(prefix);
        match self.range_end {
            [] => self.key.starts_with(prefix),
            FROM_KEY => begins_in_time,
            end => begins_in_time && end > prefix,
        }
    }

    /// Whether one of the keys can be guarded. Pods are, once they can have containers.
    pub(super) fn are_guarded(self, has_real_pods: bool) -> bool {
        let is_open = OPEN.iter().any(|prefix| self.are_within(prefix));
        self.overlap(ROOT) && !is_open && (has_real_pods || !self.are_within(PODS))
    }

    /// Whether it is an interval that has room for a key which is not hidden.
    pub(super) fn reach_beyond(self, hidden: HiddenKeys) -> bool {
        let end = (self.range_end != FROM_KEY).then_some(self.range_end);
        !self.range_end.is_empty() && hidden.visible_parts(self.key, end).next().is_some()
    }

    /// Whether all keys begin with `prefix`, which is below [`ROOT`].
    fn are_within(self, prefix: &[u8]) -> bool {
        let end = if self.range_end == FROM_KEY { AFTER_ROOT } else { self.range_end };
        let ends_in_time = end < prefix || end.starts_with(prefix) || is_end_of(prefix, end);
        self.key.starts_with(prefix) && ends_in_time
    }
}

/// Whether `end` is the first key after all that begin with `prefix`.
fn is_end_of(prefix: &[u8], end: &[u8]) -> bool {
    let both = prefix.split_last().zip(end.split_last());
    both.is_some_and(|((last, start), (next, same))| start == same && last + 1 == *next)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keys<'a>(key: &'a str, range_end: &'a str) -> Keys<'a> {
        Keys { key: key.as_bytes(), range_end: range_end.as_bytes() }
    }

    #[test]
    fn a_range_reaches_the_root_if_it_can_have_a_key_below() {
        for (key, range_end, expected) in [
            ("/decube/pods/a", "", true),
            ("/decube/", "", true),
            ("/decube", "", false),
            ("/decube0", "", false),
            ("/decube/pods/", "/decube/pods0", true),
            ("\0", "\0", true),
            ("", "\0", true),
            ("/decube/z", "\0", true),
            ("/decube0", "\0", false),
            ("/a", "/decube/", false),
            ("/a", "/decube/\0", true),
            ("/a", "/z", true),
            ("/decube0", "/z", false),
            ("/registry/", "/registry0", false),
        ] {
            assert_eq!(keys(key, range_end).overlap(ROOT), expected, "{key:?}");
        }
    }

    #[test]
    fn a_range_is_open_only_within_one_open_prefix() {
        for (key, range_end, is_guarded) in [
            ("/decube/tables/a", "", false),
            ("/decube/tables/", "/decube/tables0", false),
            ("/decube/tables/a", "/decube/tables/b", false),
            ("/decube/migration-revision", "", false),
            ("/registry/", "\0", false),
            ("/decube/tables/", "/decube/tables0\0", true),
            ("/decube/tables", "/decube/tables0", true),
            ("/decube/tables/", "\0", true),
            ("/decube/leases/", "/decube/tables0", true),
            ("/decube/a-later-kind/a", "", true),
        ] {
            assert_eq!(keys(key, range_end).are_guarded(true), is_guarded, "{key:?} {range_end:?}");
        }
    }

    proptest! {
        #[test]
        fn a_range_with_a_guarded_key_is_guarded(
            mut three in prop::array::uniform3("/decube[/0]((locks|pods|tables)[./01]?)?[\0a]?"),
            has_real_pods: bool,
        ) {
            three.sort();
            let [first, key, end] = &three;
            if key < end && keys(key, "").are_guarded(has_real_pods) {
                prop_assert!(keys(first, end).are_guarded(has_real_pods));
                prop_assert!(keys(first, "\0").are_guarded(has_real_pods));
            }
        }
    }
}
