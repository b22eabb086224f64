//! Collects foca's output: messages to send, and timers.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use foca::{Notification, Runtime, Timer};

use crate::batch::MESSAGES_MAX;
use crate::codec;
use crate::identity::MemberId;

/// A message of the protocol. It may get lost.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) to: MemberId,
    pub(crate) content: Vec<u8>,
}

/// A probe that waits for its response.
#[derive(Clone, Debug)]
pub(crate) struct Ping {
    pub(crate) message: Message,
    /// The response over UDP is late.
    pub(crate) is_late: bool,
}

#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) now: Duration,
    timers: BTreeMap<(Duration, u64), Timer<MemberId>>,
    timers_made: u64,
    messages: Vec<Message>,
    pub(crate) ping: Option<Ping>,
    /// Other members declared this one dead.
    pub(crate) is_defunct: bool,
}

impl Effects {
    pub(crate) fn new(now: Duration) -> Self {
        Self { now, ..Self::default() }
    }

    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        mem::take(&mut self.messages)
    }

    /// Takes some messages to one member, which a batch can carry.
    pub(crate) fn take_messages_to(&mut self, id: &MemberId) -> Vec<Vec<u8>> {
        let mut room = MESSAGES_MAX;
        let fitting = self.messages.extract_if(.., |message| {
            let is_taken = message.to == *id && room > 0;
            room -= usize::from(is_taken);
            is_taken
        });
        fitting.map(|message| message.content).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.timers.keys().next().map(|(at, _)| *at)
    }

    /// Removes the next timer that is due.
    pub(crate) fn take_timer(&mut self) -> Option<Timer<MemberId>> {
        let next = self.timers.first_entry()?;
        (next.key().0 <= self.now).then(|| next.remove())
    }
}

impl Runtime<MemberId> for Effects {
    fn notify(&mut self, notification: Notification<'_, MemberId>) {
        if notification == Notification::Defunct {
            tracing::info!("other members declared this one dead; it joins the gossip again");
            self.is_defunct = true;
        }
    }

    fn send_to(&mut self, to: MemberId, content: &[u8]) {
        let message = Message { to, content: content.to_vec() };
        if codec::is_ping(content) {
            let message = message.clone();
            self.ping = Some(Ping { message, is_late: false });
        }
        self.messages.push(message);
    }

    fn submit_after(&mut self, event: Timer<MemberId>, after: Duration) {
        self.timers_made += 1;
        self.timers.insert((self.now + after, self.timers_made), event);
    }
}

/// Keeps the last message instead of sending it.
#[derive(Default)]
pub(crate) struct Capture(pub(crate) Vec<u8>);

impl Runtime<MemberId> for Capture {
    fn notify(&mut self, _: Notification<'_, MemberId>) {}

    fn send_to(&mut self, _: MemberId, content: &[u8]) {
        self.0 = content.to_vec();
    }

    fn submit_after(&mut self, _: Timer<MemberId>, _: Duration) {}
}
