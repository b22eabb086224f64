//! Reads JSON one value at a time, without copying it.
//!
//! It finds where values end and does not validate them: the server has written its input, or
//! parses it again.

use std::borrow::Cow;
use std::str::FromStr;

use crate::brackets::container_length;
use crate::{Error, Result};

pub(crate) const NOT_JSON: Error = Error::Malformed("a value is not JSON");

/// Returns the offset after the value that begins at `start`, without reading what follows it.
pub fn json_value_end(text: &[u8], start: usize) -> Result<usize> {
    let mut json = Reader::new(text.get(start..).ok_or(NOT_JSON)?);
    json.raw()?;
    Ok(text.len() - json.rest.len())
}

#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Self {
        Self { rest: text }
    }

    /// Returns the first byte of the next token, which tells the type of a value.
    #[inline]
    pub(crate) fn peek(&mut self) -> Option<u8> {
        if *self.rest.first()? <= b' ' {
            self.rest = self.rest.trim_ascii_start();
        }
        self.rest.first().copied()
    }

    /// Reads an object. `member` gets each name, and must read the value.
    pub(crate) fn object(
        &mut self,
        mut member: impl FnMut(&[u8], &mut Self) -> Result<()>,
    ) -> Result<()> {
        self.sequence(b'{', b'}', |reader| {
            let name = reader.string_bytes()?;
            reader.expect(b':')?;
            member(&name, reader)
        })
    }

    /// Reads an array. `item` must read one value.
    pub(crate) fn array(&mut self, item: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        self.sequence(b'[', b']', item)
    }

    pub(crate) fn string(&mut self) -> Result<Cow<'a, str>> {
        match self.string_bytes()? {
            Cow::Borrowed(bytes) => str::from_utf8(bytes).map(Cow::Borrowed).or(Err(NOT_JSON)),
            Cow::Owned(bytes) => String::from_utf8(bytes).map(Cow::Owned).or(Err(NOT_JSON)),
        }
    }

    /// Reads a string without validating its UTF-8.
    #[expect(clippy::inline_always, reason = "the call costs more than reading a short name")]
    #[inline(always)]
    pub(crate) fn string_bytes(&mut self) -> Result<Cow<'a, [u8]>> {
        if let [b'"', content @ ..] = self.rest
            && let (plain, [b'"', rest @ ..]) = content.split_at(plain_length(content))
        {
            self.rest = rest;
            return Ok(Cow::Borrowed(plain));
        }
        self.parse_string()
    }

    /// Reads a string that has escapes, or follows whitespace.
    #[cold]
    fn parse_string(&mut self) -> Result<Cow<'a, [u8]>> {
        let unescaped: String = serde_json::from_slice(self.raw()?).or(Err(NOT_JSON))?;
        Ok(Cow::Owned(unescaped.into_bytes()))
    }

    /// Reads any value, and returns its text.
    pub(crate) fn raw(&mut self) -> Result<&'a [u8]> {
        let length = match self.peek().ok_or(NOT_JSON)? {
            b'"' => string_length(self.rest)?,
            b'{' | b'[' => container_length(self.rest).ok_or(NOT_JSON)?,
            _ => (self.rest.iter())
                .take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte))
                .count(),
        };
        self.take(length)
    }

    /// Reads a number or a boolean. Returns `None` if the value is not a `T`.
    pub(crate) fn parse<T: FromStr>(&mut self) -> Result<Option<T>> {
        let text = str::from_utf8(self.raw()?).or(Err(NOT_JSON))?;
        Ok(text.parse().ok())
    }

    fn sequence(
        &mut self,
        open: u8,
        close: u8,
        mut element: impl FnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.expect(open)?;
        if self.peek() != Some(close) {
            element(self)?;
            while self.skip(b',') {
                element(self)?;
            }
        }
        self.expect(close)
    }

    fn expect(&mut self, punctuation: u8) -> Result<()> {
        if self.skip(punctuation) { Ok(()) } else { Err(NOT_JSON) }
    }

    /// Reads a byte of punctuation if it is next.
    #[inline]
    fn skip(&mut self, punctuation: u8) -> bool {
        self.peek() == Some(punctuation) && self.rest.split_off_first().is_some()
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let taken = self.rest.split_off(..length);
        taken.filter(|bytes| !bytes.is_empty()).ok_or(NOT_JSON)
    }
}

/// Returns the length of the string at the start of `text`, with its quotes.
fn string_length(text: &[u8]) -> Result<usize> {
    let mut length = 1;
    loop {
        let rest = text.get(length..).ok_or(NOT_JSON)?;
        length += plain_length(rest);
        if text.get(length) == Some(&b'"') {
            return Ok(length + 1);
        }
        length += 2;
    }
}

/// Returns the number of bytes before the first quote or backslash, or else all.
///
/// It tests eight bytes at a time. Most strings are too short for a call of `memchr` to pay.
#[inline]
fn plain_length(text: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest bit of the result is in the first byte of `word` that equals `byte`.
    let find = |word: u64, byte: u8| {
        let difference = word ^ (ONES * u64::from(byte));
        difference.wrapping_sub(ONES) & !difference & (ONES << 7)
    };
    let (words, tail) = text.as_chunks::<8>();
    for (index, word) in words.iter().copied().map(u64::from_le_bytes).enumerate() {
        let found = find(word, b'"') | find(word, b'\\');
        if found != 0 {
            return 8 * index + found.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + tail.iter().take_while(|byte| !matches!(byte, b'"' | b'\\')).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_ends_at_its_quote_wherever_its_escapes_are() {
        for special in ["", "\"", "\\", "\n", "\u{a2}", "#]"] {
            for (before, after) in (0..20).flat_map(|before| [(before, 0), (before, 9)]) {
                let text = ["a".repeat(before), special.into(), "b".repeat(after)].concat();
                let quoted = serde_json::Value::from(text.as_str()).to_string();
                let followed = format!("{quoted},\"next\"");
                let mut json = Reader::new(followed.as_bytes());
                assert_eq!(json.string().as_deref(), Ok(text.as_str()));
                assert_eq!(json.peek(), Some(b','));
                let unterminated = quoted.as_bytes().split_at(quoted.len() - 1).0;
                assert_eq!(Reader::new(unterminated).string(), Err(NOT_JSON));
            }
        }
    }
}
