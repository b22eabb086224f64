//! The form in which regions compare keys: groups of eight bytes, padded with zeros, each followed
//! by 255 minus the length of its padding.

const GROUP_BYTES: usize = 8;

pub(super) fn encode(key: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity((key.len() / GROUP_BYTES + 1) * (GROUP_BYTES + 1));
    let mut rest = key;
    loop {
        let (group, after) = rest.split_at(rest.len().min(GROUP_BYTES));
        encoded.extend_from_slice(group);
        encoded.resize(encoded.len() + GROUP_BYTES - group.len(), 0);
        // At most 8.
        #[expect(clippy::cast_possible_truncation)]
        encoded.push(u8::MAX - (GROUP_BYTES - group.len()) as u8);
        if group.len() < GROUP_BYTES {
            return encoded;
        }
        rest = after;
    }
}

/// Decodes the end of a region. One that is not an encoded key is cut off at its first such group,
/// which gives the last key before it.
pub(super) fn decode(encoded: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(encoded.len());
    for group in encoded.chunks(GROUP_BYTES + 1) {
        let Some((marker, bytes)) = group.split_last().filter(|_| group.len() > GROUP_BYTES) else {
            key.extend_from_slice(group);
            break;
        };
        let padding = usize::from(u8::MAX - marker).min(GROUP_BYTES);
        key.extend_from_slice(bytes.split_at(GROUP_BYTES - padding).0);
        if padding > 0 {
            break;
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};

    #[test]
    fn encoded_keys_have_the_order_of_the_keys() {
        let keys: [&[u8]; 8] =
            [b"", b"\0", b"1234567", b"12345678", b"12345678\0", b"123456789", b"2", b"\xff\xff"];
        for (at, key) in keys.iter().enumerate() {
            assert_eq!(decode(&encode(key)), *key);
            assert!(keys.iter().take(at).all(|before| encode(before) < encode(key)));
        }
        assert_eq!(encode(b"1234567"), b"1234567\0\xfe");
        assert_eq!(encode(b"12345678"), b"12345678\xff\0\0\0\0\0\0\0\0\xf7");
    }
}
