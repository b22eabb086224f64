//! HPACK's Huffman code for strings (RFC 7541, section 5.2 and appendix B).
//!
//! The code is canonical: codes of the same length are in the order of their bytes. So the table
//! only needs the lengths.

/// Length of each byte's code, in bits.
#[rustfmt::skip]
const CODE_BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
     6, 10, 10, 12, 13,  6,  8, 11, 10, 10,  8, 11,  8,  6,  6,  6,
     5,  5,  5,  6,  6,  6,  6,  6,  6,  6,  7,  8, 15,  6, 12, 10,
    13,  6,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,
     7,  7,  7,  7,  7,  7,  7,  7,  8,  7,  8, 13, 19, 13, 14,  6,
    15,  5,  6,  5,  6,  5,  6,  6,  6,  5,  7,  7,  6,  6,  6,  5,
     6,  7,  6,  5,  5,  6,  7,  7,  7,  7,  7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

const BITS_MIN: u8 = 5;
const BITS_MAX: u8 = 30;

/// A string ends with fewer than 8 bits of padding, all ones.
const PADDING_BITS_MAX: u8 = 7;

/// The codes of one length.
#[derive(Clone, Copy)]
struct Codes {
    bits: u8,
    first: u32,
    count: u32,
    /// The position of the first one's byte in [`BY_CODE`].
    offset: usize,
}

/// Decodes a string; `None`: invalid.
pub(super) fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let mut decoded = Vec::with_capacity(encoded.len() * 8 / usize::from(BITS_MIN));
    let mut bytes = encoded.iter();
    // The low `length` bits of `window` are not decoded yet.
    let (mut window, mut length) = (0_u64, 0_u8);
    loop {
        while length < BITS_MAX
            && let Some(byte) = bytes.next()
        {
            (window, length) = (window << 8 | u64::from(*byte), length + 8);
        }
        let Some((byte, bits)) = first_symbol(window, length) else {
            let is_padding = length <= PADDING_BITS_MAX && window == (1 << length) - 1;
            return is_padding.then_some(decoded);
        };
        decoded.push(byte);
        length -= bits;
        window &= (1 << length) - 1;
    }
}

/// The byte whose code begins the window, and the length of that code.
fn first_symbol(window: u64, length: u8) -> Option<(u8, u8)> {
    for codes in &BY_LENGTH {
        let nth = (window >> length.checked_sub(codes.bits)?).wrapping_sub(codes.first.into());
        if nth < codes.count.into() {
            return Some((*BY_CODE.get(codes.offset + usize::try_from(nth).ok()?)?, codes.bits));
        }
    }
    None
}

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which reports errors")]
static BY_LENGTH: [Codes; (BITS_MAX - BITS_MIN + 1) as usize] = {
    let mut next = Codes { bits: BITS_MIN, first: 0, count: 0, offset: 0 };
    let mut all = [next; (BITS_MAX - BITS_MIN + 1) as usize];
    while next.bits <= BITS_MAX {
        let mut byte = 0;
        while byte < CODE_BITS.len() {
            next.count += (CODE_BITS[byte] == next.bits) as u32;
            byte += 1;
        }
        all[(next.bits - BITS_MIN) as usize] = next;
        let (first, offset) = ((next.first + next.count) << 1, next.offset + next.count as usize);
        next = Codes { bits: next.bits + 1, first, count: 0, offset };
    }
    all
};

/// The bytes in the order of their codes.
#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which reports errors")]
static BY_CODE: [u8; 256] = {
    let mut ordered = [0; 256];
    let (mut length, mut next) = (0, 0);
    while length <= BITS_MAX {
        let mut byte = 0;
        while byte < CODE_BITS.len() {
            if CODE_BITS[byte] == length {
                #[expect(clippy::cast_possible_truncation, reason = "it is below 256")]
                let symbol = byte as u8;
                ordered[next] = symbol;
                next += 1;
            }
            byte += 1;
        }
        length += 1;
    }
    ordered
};

#[cfg(test)]
pub(super) mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    pub(in super::super) fn hex(text: &str) -> Vec<u8> {
        (0..text.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
            .collect()
    }

    #[test]
    fn the_examples_of_the_rfc_are_decoded() {
        for (encoded, text) in [
            ("f1e3c2e5f23a6ba0ab90f4ff", "www.example.com"),
            ("a8eb10649cbf", "no-cache"),
            ("d07abe941054d444a8200595040b8166e082a62d1bff", "Mon, 21 Oct 2013 20:13:21 GMT"),
            ("9d29ad171863c78f0b97c8e9ae82ae43d3", "https://www.example.com"),
            (
                "94e7821dd7f2e6c7b335dfdfcd5b3960d5af27087f3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007",
                "foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1",
            ),
        ] {
            assert_eq!(decode(&hex(encoded)).as_deref(), Some(text.as_bytes()));
        }
    }

    #[test]
    fn incomplete_codes_and_long_padding_are_invalid() {
        assert_eq!(decode(&hex("f1e3c2e5f23a6ba0ab90f4")), None);
        assert_eq!(decode(&hex("a8eb10649cbfff")), None);
        assert_eq!(decode(&[0xff; 4]), None, "the code for the end of the string");
        assert_eq!(decode(b"").as_deref(), Some(&b""[..]));
    }

    #[test]
    fn all_codes_but_the_end_of_string_are_used() {
        let taken: u32 = CODE_BITS.iter().map(|bits| 1 << (BITS_MAX - bits)).sum();
        assert_eq!(taken, (1 << BITS_MAX) - 1);
    }

    /// Assigns the codes as the RFC's table does, and pads the end.
    fn encode(text: &[u8]) -> Vec<u8> {
        let mut bits = String::new();
        for byte in text {
            let length = CODE_BITS[usize::from(*byte)];
            let earlier = (0..=255).zip(CODE_BITS).filter(|(b, bits)| (bits, b) < (&length, byte));
            let code: u32 = earlier.map(|(_, bits)| 1 << (length - bits)).sum();
            bits.extend((0..length).rev().map(|at| if code >> at & 1 == 1 { '1' } else { '0' }));
        }
        bits += &"1".repeat(bits.len().next_multiple_of(8) - bits.len());
        let bytes = (0..bits.len()).step_by(8);
        bytes.map(|at| u8::from_str_radix(&bits[at..at + 8], 2).unwrap()).collect()
    }

    proptest! {
        #[test]
        fn any_text_is_decoded(text in vec(any::<u8>(), 0..40)) {
            prop_assert_eq!(decode(&encode(&text)), Some(text));
        }

        #[test]
        fn any_bytes_are_decoded_without_panic(encoded in vec(any::<u8>(), 0..60)) {
            decode(&encoded);
        }
    }
}
