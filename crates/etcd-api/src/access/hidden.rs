//! The keys that ranges and watches leave out on a guarded store, instead of rejecting the client.

use std::ops::Range;
use std::sync::{LazyLock, Once};

use decube_engine::{Events, HiddenKeys};

use super::keys::{KUBERNETES, OPEN, PODS, ROOT};

type Intervals = LazyLock<Vec<Range<Vec<u8>>>>;

/// The keys of [`super::keys::Keys::are_guarded`].
pub(super) fn guarded(has_real_pods: bool) -> HiddenKeys {
    static WITH_PODS: Intervals = LazyLock::new(|| below_root_except(OPEN.to_vec()));
    static WITHOUT_PODS: Intervals =
        LazyLock::new(|| below_root_except([OPEN.as_slice(), &[PODS]].concat()));
    HiddenKeys::new(if has_real_pods { &WITH_PODS } else { &WITHOUT_PODS })
}

/// The keys of the Kubernetes API's objects, except pods.
pub(super) fn objects() -> HiddenKeys {
    static OBJECTS: Intervals = LazyLock::new(|| vec![KUBERNETES.to_vec()..end_of(KUBERNETES)]);
    HiddenKeys::new(&OBJECTS)
}

/// Removes the events of hidden keys.
pub(crate) fn retain_visible(events: &mut Events, hidden: HiddenKeys) {
    if !hidden.is_empty() && events.iter().any(|event| hidden.contains(event.record.key())) {
        let visible = events.iter().filter(|event| !hidden.contains(event.record.key()));
        *events = visible.cloned().collect::<Vec<_>>().into();
    }
}

/// The response cannot say that it is incomplete, so the log does.
pub(super) fn warn_once() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            "a range or watch on the etcd port leaves out the protected keys below /decube/: such \
             a copy is no backup; use `decube snapshots`, or an administrator's certificate"
        );
    });
}

fn below_root_except(mut prefixes: Vec<&[u8]>) -> Vec<Range<Vec<u8>>> {
    prefixes.sort_unstable();
    let starts = [ROOT.to_vec()].into_iter().chain(prefixes.iter().map(|prefix| end_of(prefix)));
    let ends = prefixes.iter().map(|prefix| prefix.to_vec()).chain([end_of(ROOT)]);
    starts.zip(ends).map(|(start, end)| start..end).collect()
}

/// The first key after all that begin with a prefix of ASCII characters.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}
