//! The events that watchers receive.

mod client;
mod compactions;
mod events;
