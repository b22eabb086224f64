//! The events that watchers receive.

#[path = "../support/notifier.rs"]
mod notifier;
#[path = "../support/mod.rs"]
mod support;

mod client;
mod compactions;
mod events;

use decube_engine::Notify;
