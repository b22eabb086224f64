//! The CRC32C of two parts from the checksums of both.
//!
//! Appending zeros to a message multiplies its checksum by a power of x, modulo the polynomial. The
//! exclusive or with the checksum of the second part then gives the checksum of the whole.

/// CRC32C's polynomial, the lowest bit first.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The polynomial 1.
const ONE: u32 = 1 << 31;

/// Remembers the factor of the last length, because neighbours often have the same.
#[derive(Debug)]
pub(super) struct Zeros {
    bytes: usize,
    factor: u32,
}

impl Default for Zeros {
    fn default() -> Self {
        Self { bytes: 0, factor: ONE }
    }
}

impl Zeros {
    /// The checksum's contribution if this many bytes follow.
    pub(super) fn append(&mut self, checksum: u32, bytes: usize) -> u32 {
        if bytes != self.bytes {
            *self = Self { bytes, factor: factor(bytes) };
        }
        multiply(self.factor, checksum)
    }
}

/// x to the power of 8 for each byte.
fn factor(mut bytes: usize) -> u32 {
    let mut product = ONE;
    // x^8, then its squares.
    let mut power = ONE >> 8;
    while bytes > 0 {
        if bytes & 1 == 1 {
            product = multiply(power, product);
        }
        power = multiply(power, power);
        bytes >>= 1;
    }
    product
}

fn multiply(a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    for bit in (0..u32::BITS).rev() {
        if a >> bit & 1 == 1 {
            product ^= b;
        }
        b = if b & 1 == 1 { b >> 1 ^ POLYNOMIAL } else { b >> 1 };
    }
    product
}

#[cfg(test)]
mod tests {
    use crc32c::{crc32c, crc32c_append};

    use super::*;

    #[test]
    fn checksums_combine_like_the_bytes() {
        let text: Vec<u8> = (0..=255).cycle().take(3_000).collect();
        let mut zeros = Zeros::default();
        for cut in [0, 1, 2, 7, 999, 999, 2_999, 3_000] {
            let (first, second) = text.split_at(cut);
            let hash = crc32c_append(0, first);
            let whole = zeros.append(hash, second.len()) ^ crc32c(second);
            assert_eq!(whole, crc32c(&text), "cut at {cut}");
        }
    }
}
