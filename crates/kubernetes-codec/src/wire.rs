//! Reads and writes the fields of protobuf messages.

use crate::{Error, Result};

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const BYTES: u64 = 2;
const FIXED32: u64 = 5;
const INCOMPLETE: Error = Error::Malformed("the message is incomplete");
pub(crate) const WRONG_TYPE: Error = Error::Malformed("a field has another type");

/// The value of one occurrence of a field.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Varint(u64),
    Fixed(&'a [u8]),
    Bytes(&'a [u8]),
}

impl<'a> Value<'a> {
    pub(crate) fn integer(self) -> Result<i64> {
        match self {
            Self::Varint(number) => Ok(number.cast_signed()),
            _ => Err(WRONG_TYPE),
        }
    }

    pub(crate) fn float(self) -> Result<f64> {
        match self {
            Self::Fixed(bytes) => Ok(f64::from_le_bytes(bytes.try_into().or(Err(WRONG_TYPE))?)),
            _ => Err(WRONG_TYPE),
        }
    }

    pub(crate) fn bytes(self) -> Result<&'a [u8]> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            _ => Err(WRONG_TYPE),
        }
    }

    pub(crate) fn text(self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?).or(Err(Error::Malformed("a text is not UTF-8")))
    }

    /// Returns the last values of the fields 1 to `N` of a message.
    pub(crate) fn first_fields<const N: usize>(self) -> Result<[Option<Value<'a>>; N]> {
        let mut values = [None; N];
        let mut rest = self.bytes()?;
        while !rest.is_empty() {
            let (number, value) = read_field(&mut rest)?;
            if let Some((slot, _)) = values.iter_mut().zip(1..).find(|(_, n)| *n == number) {
                *slot = Some(value);
            }
        }
        Ok(values)
    }
}

/// The fields of a message in the order of their numbers. Repeated ones keep their order.
pub(crate) struct Fields<'a> {
    numbers: Vec<u64>,
    values: Vec<Value<'a>>,
}

impl<'a> Fields<'a> {
    /// Protobuf merges all `occurrences` of a message.
    pub(crate) fn read(occurrences: &[Value<'a>]) -> Result<Self> {
        let (mut numbers, mut values) = (Vec::with_capacity(16), Vec::with_capacity(16));
        for occurrence in occurrences {
            let mut rest = occurrence.bytes()?;
            while !rest.is_empty() {
                let (number, value) = read_field(&mut rest)?;
                numbers.push(number);
                values.push(value);
            }
        }
        if !numbers.is_sorted() {
            let mut pairs: Vec<_> = numbers.into_iter().zip(values).collect();
            pairs.sort_by_key(|(number, _)| *number);
            (numbers, values) = pairs.into_iter().unzip();
        }
        Ok(Self { numbers, values })
    }

    /// Returns each number with all its values.
    pub(crate) fn by_number(&self) -> impl Iterator<Item = (u64, &[Value<'a>])> {
        let mut values = self.values.as_slice();
        let runs = self.numbers.chunk_by(|left, right| left == right);
        runs.map_while(move |run| Some((*run.first()?, values.split_off(..run.len())?)))
    }

    pub(crate) fn repeated(&self, number: u64) -> &[Value<'a>] {
        self.by_number().find(|(found, _)| *found == number).map_or(&[], |(_, values)| values)
    }
}

fn read_field<'a>(rest: &mut &'a [u8]) -> Result<(u64, Value<'a>)> {
    let tag = read_varint(rest)?;
    let value = match tag & 7 {
        VARINT => Value::Varint(read_varint(rest)?),
        FIXED64 => Value::Fixed(rest.split_off(..8).ok_or(INCOMPLETE)?),
        FIXED32 => Value::Fixed(rest.split_off(..4).ok_or(INCOMPLETE)?),
        BYTES => {
            let length = usize::try_from(read_varint(rest)?).or(Err(INCOMPLETE))?;
            Value::Bytes(rest.split_off(..length).ok_or(INCOMPLETE)?)
        }
        _ => return Err(Error::Malformed("a field has an unknown wire type")),
    };
    Ok((tag >> 3, value))
}

pub(crate) fn read_varint(rest: &mut &[u8]) -> Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first().ok_or(INCOMPLETE)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Error::Malformed("a number has more than 64 bits"))
}

/// Appends fields to a message.
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn integer(&mut self, number: u32, value: i64) {
        self.tag(number, VARINT);
        self.varint(value.cast_unsigned());
    }

    pub(crate) fn float(&mut self, number: u32, value: f64) {
        self.tag(number, FIXED64);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn bytes(&mut self, number: u32, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        self.tag(number, BYTES);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }

    /// Appends a message with the fields that `content` writes.
    pub(crate) fn message(
        &mut self,
        number: u32,
        content: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.tag(number, BYTES);
        // The length is known only afterwards. Most need one byte, so nothing has to move.
        self.0.push(0);
        let start = self.0.len();
        content(self)?;
        let end = self.0.len();
        if let (Ok(length @ ..0x80), Some(reserved)) =
            (u8::try_from(end - start), self.0.get_mut(start - 1))
        {
            *reserved = length;
            return Ok(());
        }
        self.varint((end - start) as u64);
        self.0.swap(start - 1, end);
        self.0.remove(end);
        let further_bytes = self.0.len() - end;
        self.0.split_at_mut(start).1.rotate_right(further_bytes);
        Ok(())
    }

    /// Appends a message whose only field, number 1, has these bytes.
    pub(crate) fn wrapped_bytes(&mut self, number: u32, value: impl AsRef<[u8]>) -> Result<()> {
        self.message(number, |wrapper| {
            wrapper.bytes(1, value);
            Ok(())
        })
    }

    fn tag(&mut self, number: u32, wire_type: u64) {
        self.varint(u64::from(number) << 3 | wire_type);
    }

    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.0.push(number.to_le_bytes()[0]);
    }
}
