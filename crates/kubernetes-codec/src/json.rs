//! Reads JSON one value at a time, without copying it.
//!
//! It finds where values end and does not validate them: the server has written its input, or
//! parses it again.

use std::borrow::Cow;
use std::str::FromStr;

use crate::{Error, Result};

pub(crate) const NOT_JSON: Error = Error::Malformed("a value is not JSON");

#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Self {
        Self { rest: text }
    }

    /// Returns the first byte of the next token, which tells the type of a value.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Reads an object. `member` gets each name, and must read the value.
    pub(crate) fn object(
        &mut self,
        mut member: impl FnMut(&str, &mut Self) -> Result<()>,
    ) -> Result<()> {
        self.sequence(b'{', b'}', |reader| {
            let name = reader.string()?;
            reader.expect(b':')?;
            member(&name, reader)
        })
    }

    /// Reads an array. `item` must read one value.
    pub(crate) fn array(&mut self, item: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        self.sequence(b'[', b']', item)
    }

    pub(crate) fn string(&mut self) -> Result<Cow<'a, str>> {
        if self.peek() != Some(b'"') {
            return Err(NOT_JSON);
        }
        let quoted = self.take(string_length(self.rest)?)?;
        match quoted {
            [_, plain @ .., _] if !plain.contains(&b'\\') => {
                str::from_utf8(plain).map(Cow::Borrowed).or(Err(NOT_JSON))
            }
            _ => serde_json::from_slice(quoted).map(Cow::Owned).or(Err(NOT_JSON)),
        }
    }

    /// Reads any value, and returns its text.
    pub(crate) fn raw(&mut self) -> Result<&'a [u8]> {
        let length = match self.peek().ok_or(NOT_JSON)? {
            b'"' => string_length(self.rest)?,
            b'{' | b'[' => container_length(self.rest)?,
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
            while self.expect(b',').is_ok() {
                element(self)?;
            }
        }
        self.expect(close)
    }

    fn expect(&mut self, punctuation: u8) -> Result<()> {
        if self.peek() == Some(punctuation) { self.take(1).map(drop) } else { Err(NOT_JSON) }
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
        length += memchr::memchr2(b'"', b'\\', rest).ok_or(NOT_JSON)?;
        if text.get(length) == Some(&b'"') {
            return Ok(length + 1);
        }
        length += 2;
    }
}

/// Returns the length of the object or array at the start of `text`.
fn container_length(text: &[u8]) -> Result<usize> {
    let (mut length, mut depth) = (0, 0_usize);
    while let Some(rest @ [first, ..]) = text.get(length..) {
        length += if *first == b'"' { string_length(rest)? } else { 1 };
        match first {
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return Ok(length),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
    Err(NOT_JSON)
}
