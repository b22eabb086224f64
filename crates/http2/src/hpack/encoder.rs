//! Encodes header blocks. Most responses repeat a few fields, which then take a byte each.
//!
//! Strings are not Huffman-coded: that would cost both sides more time than it saves.

use std::collections::VecDeque;

use bytes::BufMut;

use super::{
    ADDED_LITERAL, FIELD_OVERHEAD_BYTES, INDEXED, LITERAL, PLAIN_STRING, Prefix, STATIC_TABLE,
    TABLE_BYTES, TABLE_SIZE,
};

/// We remember only the newest fields of the client's table, which keeps the search short.
const REMEMBERED_BYTES_MAX: usize = 1024;
const FIELD_BYTES_MAX: usize = 256;

/// Their values rarely repeat, or are secrets that the size of a response must not reveal.
const NOT_ADDED: [&str; 6] =
    ["audit-id", "content-length", "etag", "location", "set-cookie", "x-request-id"];

pub(crate) struct Encoder {
    /// The newest field is first.
    table: VecDeque<(Box<str>, Box<[u8]>)>,
    table_bytes: usize,
    client_table_bytes: usize,
    /// Whether the next block must confirm a smaller table.
    has_shrunk: bool,
}

impl Default for Encoder {
    fn default() -> Self {
        let table = VecDeque::new();
        Self { table, table_bytes: 0, client_table_bytes: TABLE_BYTES, has_shrunk: false }
    }
}

impl Encoder {
    /// Applies the client's `SETTINGS_HEADER_TABLE_SIZE`. The table never grows again.
    pub(crate) fn limit_table(&mut self, bytes_max: usize) {
        if bytes_max < self.client_table_bytes {
            (self.client_table_bytes, self.has_shrunk) = (bytes_max, true);
            self.evict();
        }
    }

    pub(crate) fn begin_block(&mut self, block: &mut impl BufMut) {
        if std::mem::take(&mut self.has_shrunk) {
            put_integer(block, TABLE_SIZE, self.client_table_bytes);
        }
    }

    pub(crate) fn put_field(&mut self, block: &mut impl BufMut, name: &str, value: &[u8]) {
        if let Some(at) =
            self.table.iter().position(|field| *field.1 == *value && *field.0 == *name)
        {
            return put_integer(block, INDEXED, STATIC_TABLE.len() + 1 + at);
        }
        let size = field_size(name, value);
        let is_added = size <= FIELD_BYTES_MAX && !NOT_ADDED.contains(&name);
        let name_index = STATIC_TABLE.iter().position(|field| field.0 == name).map(|at| at + 1);
        put_integer(block, if is_added { ADDED_LITERAL } else { LITERAL }, name_index.unwrap_or(0));
        if name_index.is_none() {
            put_string(block, name.as_bytes());
        }
        put_string(block, value);
        if is_added {
            self.table.push_front((name.into(), value.into()));
            self.table_bytes += size;
            self.evict();
        }
    }

    fn evict(&mut self) {
        while self.table_bytes > self.client_table_bytes.min(REMEMBERED_BYTES_MAX)
            && let Some((name, value)) = self.table.pop_back()
        {
            self.table_bytes -= field_size(&name, &value);
        }
    }
}

fn field_size(name: &str, value: &[u8]) -> usize {
    name.len() + value.len() + FIELD_OVERHEAD_BYTES
}

fn put_integer(block: &mut impl BufMut, prefix: Prefix, number: usize) {
    let low_byte = |number: usize| number.to_le_bytes()[0];
    let Some(mut rest) = number.checked_sub(usize::from(prefix.mask)) else {
        return block.put_u8(prefix.tag | low_byte(number));
    };
    block.put_u8(prefix.tag | prefix.mask);
    while rest >= 0x80 {
        block.put_u8(low_byte(rest) | 0x80);
        rest >>= 7;
    }
    block.put_u8(low_byte(rest));
}

fn put_string(block: &mut impl BufMut, string: &[u8]) {
    put_integer(block, PLAIN_STRING, string.len());
    block.put_slice(string);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(encoder: &mut Encoder, name: &str, value: &str) -> Vec<u8> {
        let mut block = Vec::new();
        encoder.begin_block(&mut block);
        encoder.put_field(&mut block, name, value.as_bytes());
        block
    }

    #[test]
    fn a_repeated_field_takes_one_byte_unless_it_is_a_secret() {
        let encoder = &mut Encoder::default();
        assert_eq!(block(encoder, "grpc-status", "0"), b"\x40\x0bgrpc-status\x010");
        assert_eq!(block(encoder, "grpc-status", "0"), b"\xbe");
        for _ in 0..2 {
            assert_eq!(block(encoder, "set-cookie", "a"), b"\x0f\x28\x01a");
        }
    }

    #[test]
    fn a_smaller_table_is_confirmed_once() {
        let encoder = &mut Encoder::default();
        block(encoder, "date", "a");
        encoder.limit_table(0);
        assert_eq!(block(encoder, "date", "a"), b"\x20\x61\x01a");
        assert_eq!(block(encoder, "date", "a"), b"\x61\x01a");
    }
}
