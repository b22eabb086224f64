//! What one request counts in the budget of its port, including what the application holds for it.
//!
//! The sizes are those of a Python application: its task, its scope, and its copies of the head.

use decube_http2::{Account, Charge, OverBudget, head_bytes};

use crate::head::Head;

/// A request that the application works on.
const REQUEST_BYTES: usize = 12 << 10;

/// More for a response that waits for its next part, as a watch does.
const STREAM_BYTES: usize = 32 << 10;

/// The application decodes headers, and splits a query into many small objects.
const BYTES_PER_HEAD_BYTE: usize = 2;
const BYTES_PER_QUERY_BYTE: usize = 16;

/// Smaller buffers are a part of [`REQUEST_BYTES`].
const BUFFER_STEP_BYTES: usize = 4 << 10;

pub(crate) struct Holdings {
    /// Until the application ends the request, which may be long after a reset.
    request: Charge,
    /// All of the body so far, because the application keeps it. `None` if it does not.
    body: Option<Charge>,
    /// What the application reports.
    reported: Charge,
    buffers: Charge,
    response_bytes_max: usize,
    is_stream: bool,
    has_ended: bool,
}

impl Holdings {
    pub(crate) fn new(account: &Account) -> Self {
        Self {
            request: account.charge(),
            body: Some(account.charge()),
            reported: account.charge(),
            buffers: account.charge(),
            response_bytes_max: account.response_bytes_max(),
            is_stream: false,
            has_ended: false,
        }
    }

    pub(crate) fn add_head(&mut self, head: &Head) -> Result<(), OverBudget> {
        let query_bytes = head.target.query().map_or(0, str::len) * BYTES_PER_QUERY_BYTE;
        let bytes = head_bytes(&head.target, &head.headers) * BYTES_PER_HEAD_BYTE;
        self.request.add_request(REQUEST_BYTES + bytes + query_bytes)
    }

    pub(crate) fn add_body(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.body.as_mut().map_or(Ok(()), |body| body.add_input(bytes))
    }

    /// From now on, only the unread part of the body counts.
    pub(crate) fn forget_body(&mut self) {
        self.body = None;
    }

    pub(crate) fn set_reported(&mut self, bytes: usize) {
        if !self.has_ended {
            self.reported.set(bytes.min(self.response_bytes_max));
        }
    }

    pub(crate) fn set_buffers(&mut self, inbound_bytes: usize, outbound_bytes: usize) {
        let unread_bytes = if self.body.is_none() { inbound_bytes } else { 0 };
        let bytes = unread_bytes + outbound_bytes.min(self.response_bytes_max);
        self.buffers.set(bytes - bytes % BUFFER_STEP_BYTES);
    }

    pub(crate) fn note_stream(&mut self) {
        if !self.is_stream && self.request.bytes() > 0 {
            self.is_stream = true;
            self.request.set(self.request.bytes() + STREAM_BYTES);
        }
    }

    /// The application has ended the request. Only the buffers remain.
    pub(crate) fn end(&mut self) {
        self.request.set(0);
        self.reported.set(0);
        (self.body, self.has_ended) = (None, true);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }
}
