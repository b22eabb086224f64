//! The part of protobuf that a record needs: encoding and decoding etcd's `mvccpb.KeyValue`.
//!
//! Fields with default values are omitted, as in every protobuf encoder. So the bytes equal etcd's,
//! which `HashKV` requires.

/// Appends a length-delimited field, or nothing if it is empty.
pub(crate) fn put_bytes(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        out.push(field << 3 | 2);
        write_varint(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

/// Appends a varint field, or nothing if it is zero. Negative numbers take ten bytes.
pub(crate) fn put_varint(out: &mut Vec<u8>, field: u8, number: i64) {
    if number != 0 {
        out.push(field << 3);
        write_varint(out, number.cast_unsigned());
    }
}

pub(crate) fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Decodes a field that [`put_bytes`] wrote; empty if the field is absent. `None` if the encoding
/// is invalid or not canonical.
pub(crate) fn expect_bytes<'a>(input: &mut &'a [u8], field: u8) -> Option<&'a [u8]> {
    if take_tag(input, field << 3 | 2).is_none() {
        return Some(&[]);
    }
    let length = usize::try_from(expect_number(input)?).ok()?;
    let (bytes, rest) = input.split_at_checked(length)?;
    *input = rest;
    Some(bytes)
}

/// Decodes a field that [`put_varint`] wrote, like [`expect_bytes`].
pub(crate) fn expect_varint(input: &mut &[u8], field: u8) -> Option<i64> {
    if take_tag(input, field << 3).is_none() {
        return Some(0);
    }
    Some(expect_number(input)?.cast_signed())
}

/// Decodes a varint that is not zero and has the minimum length.
fn expect_number(input: &mut &[u8]) -> Option<u64> {
    let before = input.len();
    let number = read_varint(input)?;
    let bytes = number.bit_width().div_ceil(7);
    (before - input.len() == bytes as usize).then_some(number)
}

/// Decodes a varint; `None` if it is incomplete or longer than 64 bits.
pub(crate) fn read_varint(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = input.split_first()?;
        if shift == 63 && byte > 1 {
            return None;
        }
        *input = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Decodes a length-delimited field. Returns an empty slice and leaves the input unchanged if
/// another field follows.
pub(crate) fn take_bytes<'a>(input: &mut &'a [u8], field: u8) -> &'a [u8] {
    let mut rest = *input;
    let found = take_tag(&mut rest, field << 3 | 2).and_then(|()| read_bytes(&mut rest));
    found.inspect(|_| *input = rest).unwrap_or_default()
}

/// Decodes a varint field. Returns zero and leaves the input unchanged if another field follows.
pub(crate) fn take_varint(input: &mut &[u8], field: u8) -> i64 {
    let mut rest = *input;
    let found = take_tag(&mut rest, field << 3).and_then(|()| read_varint(&mut rest));
    found.inspect(|_| *input = rest).unwrap_or_default().cast_signed()
}

/// Returns `None` and leaves the input unchanged if another field follows.
fn take_tag(input: &mut &[u8], tag: u8) -> Option<()> {
    let (&first, rest) = input.split_first()?;
    (first == tag).then(|| *input = rest)
}

fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_varint(input)?).ok()?;
    let (bytes, rest) = input.split_at_checked(length)?;
    *input = rest;
    Some(bytes)
}
