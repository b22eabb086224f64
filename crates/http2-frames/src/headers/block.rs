//! Finds `:authority` in a header block (RFC 7541, section 6).
//!
//! No state is kept between blocks: entries of the dynamic table were literals in an earlier block,
//! and only literals are searched.

use std::ops::Range;

use super::huffman;

/// Number of fields to search: the pseudo-header fields, which come first (RFC 9113, section 8.3.1,
/// and RFC 8441), and changes of the table's size.
const LOOKED_AT_MAX: usize = 8;

const AUTHORITY: &[u8] = b":authority";
/// Index in the static table.
const AUTHORITY_INDEX: usize = 1;

/// Limit for the bytes of a number after the first; no length needs more.
const NUMBER_BYTES_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Search {
    /// The value of `:authority`, as a literal.
    Authority(Literal),
    /// There is none, or the block is invalid.
    Nothing,
    /// More data is needed.
    Cut,
}

/// A string in a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Literal {
    /// Position in the block.
    pub(super) at: Range<usize>,
    pub(super) is_huffman: bool,
}

/// Searches the first fields of a block.
pub(super) fn find_authority(block: &[u8]) -> Search {
    let mut walk = Walk { block, at: 0 };
    for _ in 0..LOOKED_AT_MAX {
        match walk.next() {
            Ok(None) => {}
            Ok(Some(value)) => return Search::Authority(value),
            Err(end) => return end,
        }
    }
    Search::Nothing
}

struct Walk<'a> {
    block: &'a [u8],
    at: usize,
}

impl Walk<'_> {
    /// Reads one field, and returns its value if it is `:authority`.
    fn next(&mut self) -> Result<Option<Literal>, Search> {
        let prefix_bits = match self.block.get(self.at) {
            None => return Err(Search::Cut),
            // An indexed field: name and value are in a table.
            Some(0x80..) => {
                self.number(7)?;
                return Ok(None);
            }
            Some(0x40..) => 6,
            // A change of the table's size.
            Some(0x20..) => {
                self.number(5)?;
                return Ok(None);
            }
            Some(_) => 4,
        };
        let is_authority = match self.number(prefix_bits)? {
            0 => {
                let name = self.string()?;
                self.is_authority(&name)
            }
            index => index == AUTHORITY_INDEX,
        };
        let value = self.string()?;
        Ok(is_authority.then_some(value))
    }

    fn is_authority(&self, name: &Literal) -> bool {
        let bytes = self.block.get(name.at.clone()).unwrap_or_default();
        match name.is_huffman {
            // Each letter of the name has a code of at most 8 bits.
            true if bytes.len() > AUTHORITY.len() => false,
            true => huffman::decode(bytes).as_deref() == Some(AUTHORITY),
            false => bytes == AUTHORITY,
        }
    }

    /// Reads a number that begins in the last bits of a byte (section 5.1).
    fn number(&mut self, prefix_bits: u32) -> Result<usize, Search> {
        let prefix_max = (1 << prefix_bits) - 1;
        let mut number = usize::from(self.byte()?) & prefix_max;
        if number < prefix_max {
            return Ok(number);
        }
        for nth in 0..NUMBER_BYTES_MAX {
            let byte = self.byte()?;
            number += usize::from(byte & 0x7f) << (7 * nth);
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Search::Nothing)
    }

    /// Reads a string (section 5.2).
    fn string(&mut self) -> Result<Literal, Search> {
        let is_huffman = self.block.get(self.at).is_some_and(|byte| *byte >= 0x80);
        let length = self.number(7)?;
        let at = self.at..self.at + length;
        if at.end > self.block.len() {
            return Err(Search::Cut);
        }
        self.at = at.end;
        Ok(Literal { at, is_huffman })
    }

    fn byte(&mut self) -> Result<u8, Search> {
        let byte = self.block.get(self.at).copied().ok_or(Search::Cut)?;
        self.at += 1;
        Ok(byte)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn check(block: &[u8], value: &[u8]) {
        let Search::Authority(found) = find_authority(block) else { panic!("not in {block:x?}") };
        assert_eq!(&block[found.at], value);
        for cut in 0..block.len() - 1 {
            let found = find_authority(&block[..cut]);
            assert!(matches!(found, Search::Cut), "of {cut} bytes of {block:x?}: {found:?}");
        }
    }

    #[test]
    fn authority_is_found_in_every_representation_once_it_is_complete() {
        for first in [b'\x41', b'\x01', b'\x11'] {
            check(&[&[first], &b"\x03a,b"[..]].concat(), b"a,b");
        }
        for first in [b'\x40', b'\x00', b'\x10'] {
            check(&[&[first], &b"\x0a:authority\x03a,b"[..]].concat(), b"a,b");
            let huffman = b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x03a,b";
            check(&[&[first], &huffman[..]].concat(), b"a,b");
        }
        // After a change of the size, `:method`, `:scheme` and `:path`.
        check(b"\x3f\xe1\x1f\x83\x86\x44\x02/a\x41\x03a,b", b"a,b");
    }

    #[test]
    fn other_literals_and_indexed_fields_are_ignored() {
        for block in
            [&b"\x81"[..], b"\xbe", b"\x44\x02/a", b"\x40\x01a\x01b", b"\x40\x0a:authoritx\x01b"]
        {
            assert_eq!(find_authority(&block.repeat(LOOKED_AT_MAX)), Search::Nothing, "{block:x?}");
        }
        // After the searched fields.
        assert_eq!(
            find_authority(&[&b"\x83".repeat(8), &b"\x41\x03a,b"[..]].concat()),
            Search::Nothing
        );
        assert_eq!(find_authority(b"\x41\x7f\xff\xff\xff\xff\x0f"), Search::Nothing);
    }

    proptest! {
        #[test]
        fn any_bytes_are_searched_without_panic(block in vec(any::<u8>(), 0..200)) {
            if let Search::Authority(value) = find_authority(&block) {
                prop_assert!(block.get(value.at).is_some());
            }
        }
    }
}
