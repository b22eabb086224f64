//! A client with one stream of watchers.

use std::sync::Arc;

use decube_engine::{
    Engine, Event, KeyRange, Notify, Revision, WatchId, WatchItem, WatchRequest, WatchStream,
};

use crate::support::notifier::Notifier;

pub(crate) const ALL: usize = usize::MAX;

pub(crate) struct Client {
    pub(crate) stream: WatchStream,
    notifier: Arc<Notifier>,
}

impl Client {
    pub(crate) fn of(engine: &Engine) -> Self {
        let notifier = Arc::new(Notifier::default());
        let stream = engine.watch_stream(Arc::clone(&notifier) as Arc<dyn Notify>);
        let stream = stream.expect("an open store");
        Self { stream, notifier }
    }

    pub(crate) fn watch(&self, range: KeyRange, start: i64) -> WatchId {
        let request = WatchRequest {
            range,
            start_revision: Revision(start),
            prev_kv: true,
            ..WatchRequest::default()
        };
        self.stream.create(request).expect("a watcher").0
    }

    /// Takes items, and waits if there are none.
    pub(crate) fn take(&self, bytes_max: usize) -> Vec<WatchItem> {
        loop {
            let items = self.stream.take(bytes_max);
            if !items.is_empty() {
                return items;
            }
            assert!(self.notifier.wait(), "no item arrived");
        }
    }

    /// Takes items until this number of events has arrived.
    pub(crate) fn events(&self, count: usize) -> Vec<(WatchId, Event)> {
        let mut all = Vec::new();
        while all.len() < count {
            for item in self.take(ALL) {
                let WatchItem::Events { id, events, .. } = item else { panic!("got {item:?}") };
                all.extend(events.into_iter().map(|event| (id, event)));
            }
        }
        all
    }
}

pub(crate) fn shown(events: &[(WatchId, Event)]) -> Vec<String> {
    let show = |(id, event): &(WatchId, Event)| {
        let record = &event.record;
        let value = if record.is_tombstone() {
            "-".into()
        } else {
            String::from_utf8_lossy(record.value())
        };
        let before = event
            .previous
            .as_ref()
            .map_or("none".into(), |record| String::from_utf8_lossy(record.value()));
        format!(
            "{} {}@{} {value} was {before}",
            id.0,
            String::from_utf8_lossy(record.key()),
            record.mod_revision().0
        )
    };
    events.iter().map(show).collect()
}
