//! Decodes header blocks. Names are parsed once, when they enter a table.

use std::collections::VecDeque;
use std::sync::LazyLock;

use bytes::Bytes;
use http::HeaderName;

use super::{
    ADDED_LITERAL, FIELD_OVERHEAD_BYTES, HUFFMAN_STRING, INDEXED, LITERAL, Prefix, STATIC_TABLE,
    TABLE_BYTES, TABLE_SIZE, huffman,
};
use crate::frame::{ConnectionError, ErrorCode};

static STATIC_FIELDS: LazyLock<[Field; STATIC_TABLE.len()]> = LazyLock::new(|| {
    STATIC_TABLE.map(|(name, value)| Field {
        name: Name::parse(name.as_bytes()),
        name_bytes: name.len(),
        value: Bytes::from_static(value.as_bytes()),
    })
});

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Method,
    Scheme,
    Authority,
    Path,
    Regular(HeaderName),
    /// Not allowed in a request. That fails only its stream, so the table keeps the field.
    Invalid,
}

impl Name {
    fn parse(name: &[u8]) -> Self {
        match name {
            b":method" => Self::Method,
            b":scheme" => Self::Scheme,
            b":authority" => Self::Authority,
            b":path" => Self::Path,
            _ => HeaderName::from_lowercase(name).map_or(Self::Invalid, Self::Regular),
        }
    }
}

pub(crate) struct Field {
    pub(crate) name: Name,
    name_bytes: usize,
    pub(crate) value: Bytes,
}

impl Field {
    pub(crate) fn size(&self) -> usize {
        self.name_bytes + self.value.len() + FIELD_OVERHEAD_BYTES
    }
}

pub(crate) struct Decoder {
    /// The newest field is first.
    table: VecDeque<Field>,
    table_bytes: usize,
    table_bytes_max: usize,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { table: VecDeque::new(), table_bytes: 0, table_bytes_max: TABLE_BYTES }
    }
}

impl Decoder {
    /// Calls `see` for each field. Every block must be decoded, because it may change the table.
    pub(crate) fn decode(
        &mut self,
        block: &[u8],
        see: impl FnMut(&Field),
    ) -> Result<(), ConnectionError> {
        let invalid = ConnectionError(ErrorCode::Compression, "the headers are not valid HPACK");
        self.decode_fields(block, see).ok_or(invalid)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.table_bytes + self.table.capacity() * size_of::<Field>()
    }

    fn decode_fields(&mut self, mut block: &[u8], mut see: impl FnMut(&Field)) -> Option<()> {
        let block = &mut block;
        while block.first().is_some_and(|first| TABLE_SIZE.matches(*first)) {
            let bytes_max = take_integer(block, TABLE_SIZE)?;
            self.table_bytes_max = (bytes_max <= TABLE_BYTES).then_some(bytes_max)?;
            self.evict();
        }
        while let Some(&first) = block.first() {
            if INDEXED.matches(first) {
                see(self.get(take_integer(block, INDEXED)?)?);
            } else if ADDED_LITERAL.matches(first) {
                let field = self.take_literal(block, ADDED_LITERAL)?;
                see(&field);
                self.table_bytes += field.size();
                self.table.push_front(field);
                self.evict();
            } else if TABLE_SIZE.matches(first) {
                return None;
            } else {
                see(&self.take_literal(block, LITERAL)?);
            }
        }
        Some(())
    }

    fn get(&self, index: usize) -> Option<&Field> {
        match index.checked_sub(STATIC_TABLE.len() + 1) {
            Some(dynamic) => self.table.get(dynamic),
            None => STATIC_FIELDS.get(index.checked_sub(1)?),
        }
    }

    fn take_literal(&self, block: &mut &[u8], prefix: Prefix) -> Option<Field> {
        let (name, name_bytes) = match take_integer(block, prefix)? {
            0 => take_string(block).map(|name| (Name::parse(&name), name.len()))?,
            index => self.get(index).map(|field| (field.name.clone(), field.name_bytes))?,
        };
        Some(Field { name, name_bytes, value: take_string(block)?.into() })
    }

    fn evict(&mut self) {
        while self.table_bytes > self.table_bytes_max
            && let Some(oldest) = self.table.pop_back()
        {
            self.table_bytes -= oldest.size();
        }
    }
}

/// Section 5.1. Numbers of more than 28 bits exceed all limits, and are invalid.
fn take_integer(block: &mut &[u8], prefix: Prefix) -> Option<usize> {
    let mut number = usize::from(block.split_off_first()? & prefix.mask);
    if number < usize::from(prefix.mask) {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn take_string(block: &mut &[u8]) -> Option<Vec<u8>> {
    let is_huffman = HUFFMAN_STRING.matches(*block.first()?);
    let length = take_integer(block, HUFFMAN_STRING)?;
    let string = block.split_off(..length)?;
    if is_huffman { huffman::decode(string) } else { Some(string.to_vec()) }
}

#[cfg(test)]
mod tests {
    use super::super::huffman::tests::hex;
    use super::*;

    fn values(decoder: &mut Decoder, block: &str) -> Option<Vec<Bytes>> {
        let mut values = Vec::new();
        decoder.decode(&hex(block), |field| values.push(field.value.clone())).ok()?;
        Some(values)
    }

    #[test]
    fn the_requests_of_the_rfc_share_a_table() {
        let decoder = &mut Decoder::default();
        let first = values(decoder, "828684418cf1e3c2e5f23a6ba0ab90f4ff").unwrap();
        assert_eq!(first, ["GET", "http", "/", "www.example.com"]);
        let second = values(decoder, "828684be5886a8eb10649cbf").unwrap();
        assert_eq!(second, ["GET", "http", "/", "www.example.com", "no-cache"]);
        let third = values(decoder, "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf").unwrap();
        assert_eq!(third, ["GET", "https", "/index.html", "www.example.com", "custom-value"]);
        assert_eq!(decoder.table_bytes, 164);
    }

    #[test]
    fn a_smaller_table_evicts_the_oldest_fields() {
        let decoder = &mut Decoder::default();
        values(decoder, "40016101314001620132").unwrap();
        assert_eq!(values(decoder, "bebf").unwrap(), ["2", "1"]);
        assert_eq!(values(decoder, "3f03be").unwrap(), ["2"], "34 bytes");
        assert_eq!(values(decoder, "7e023333").unwrap(), ["33"], "larger than the table");
        assert_eq!(values(decoder, "be"), None);
    }

    #[test]
    fn invalid_blocks_are_rejected() {
        for (block, what) in [
            ("80", "the index 0"),
            ("be", "an index beyond the table"),
            ("3fe21f", "a table of 4097 bytes"),
            ("8220", "a table size after a field"),
            ("ff8080808000", "a long number"),
            ("0001610261", "an incomplete value"),
        ] {
            assert_eq!(values(&mut Decoder::default(), block), None, "{what}");
        }
    }
}
