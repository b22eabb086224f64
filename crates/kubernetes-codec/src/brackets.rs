//! Finds the end of a JSON object or array, such as the `fieldsV1` that fill much of an object.
//!
//! A branch for each byte would often be mispredicted. So it classifies 64 bytes at a time into bit
//! masks, as simdjson does (Langdale and Lemire, 2019), and visits only the brackets:
//!
//! ```text
//! text        {"a\"}":{}}
//! escaped     ....1......
//! in strings  .11111.....
//! brackets    1.......111
//! ```

const BLOCK_BYTES: usize = 64;
type Block = [u8; BLOCK_BYTES];

/// Returns the length of the object or array at the start of `text`, unless it is incomplete.
pub(crate) fn container_length(text: &[u8]) -> Option<usize> {
    let (blocks, tail) = text.as_chunks();
    let mut scanner = Scanner::default();
    for (index, block) in blocks.iter().enumerate() {
        if let Some(length) = scanner.find_end(block) {
            return Some(index * BLOCK_BYTES + length);
        }
    }
    let mut padded = [b' '; BLOCK_BYTES];
    padded.get_mut(..tail.len())?.copy_from_slice(tail);
    Some(blocks.len() * BLOCK_BYTES + scanner.find_end(&padded)?)
}

/// The state at the start of a block.
#[derive(Default)]
struct Scanner {
    depth: usize,
    is_escaped: bool,
    is_in_string: bool,
}

impl Scanner {
    /// Returns the offset after the outermost closing bracket, if it is in this block.
    fn find_end(&mut self, block: &Block) -> Option<usize> {
        let quotes = mask(block, |byte| byte == b'"') & !self.escaped_bytes(block);
        let outside = !self.bytes_in_strings(quotes);
        // Square and curly brackets differ only in this bit.
        let opening = mask(block, |byte| byte | 0x20 == b'{') & outside;
        let mut brackets = mask(block, |byte| byte | 0x20 == b'}') & outside | opening;
        while brackets != 0 {
            let offset = brackets.trailing_zeros();
            self.depth =
                (self.depth + 2 * usize::from(opening >> offset & 1 == 1)).checked_sub(1)?;
            if self.depth == 0 {
                return Some(offset as usize + 1);
            }
            brackets &= brackets - 1;
        }
        None
    }

    /// Returns the bytes that follow a backslash which is not itself escaped.
    fn escaped_bytes(&mut self, block: &Block) -> u64 {
        let mut escaped = u64::from(std::mem::take(&mut self.is_escaped));
        let mut backslashes = mask(block, |byte| byte == b'\\') & !escaped;
        while backslashes != 0 {
            let first = backslashes.isolate_lowest_one();
            escaped |= first << 1;
            self.is_escaped = first >> 63 == 1;
            backslashes &= !(first | escaped);
        }
        escaped
    }

    /// Returns the bytes from each opening quote up to its closing one: the prefix sums modulo 2.
    fn bytes_in_strings(&mut self, quotes: u64) -> u64 {
        let start = quotes ^ u64::from(self.is_in_string);
        let inside = [1, 2, 4, 8, 16, 32].iter().fold(start, |sums, shift| sums ^ sums << shift);
        self.is_in_string = inside >> 63 == 1;
        inside
    }
}

/// Returns a bit for each byte that passes a test. The compiler vectorizes the tests.
fn mask(block: &Block, test: impl Fn(u8) -> bool) -> u64 {
    // The product has the lowest bits of a word's eight bytes in its highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let flags = block.map(|byte| u8::from(test(byte)));
    let words = flags.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    words.rev().fold(0, |bits, word| bits << 8 | word.wrapping_mul(GATHER) >> 56)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_ends_at_its_bracket_wherever_blocks_begin() {
        let values =
            [r#""}]""#, r#""\"}""#, r#""\\""#, r#""\\\"]\\\\""#, "[{},[]]", r#""\u00e9é{""#];
        for (value, spaces) in values.iter().flat_map(|value| (0..140).map(move |n| (value, n))) {
            let object = format!(r#"{{"{}":{value},"b":[{value}]}}"#, " ".repeat(spaces));
            assert!(serde_json::from_str::<serde_json::Value>(&object).is_ok());
            for following in ["", r#","c":{"d":"]"}}"#, &"}".repeat(70)] {
                let text = [&object, following].concat();
                assert_eq!(container_length(text.as_bytes()), Some(object.len()), "{text}");
            }
            assert_eq!(container_length(object.as_bytes().split_at(object.len() - 1).0), None);
        }
    }
}
