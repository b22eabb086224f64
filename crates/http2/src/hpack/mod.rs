//! HPACK, the compression of headers (RFC 7541).

mod decoder;
mod encoder;
mod huffman;

pub(crate) use self::decoder::{Decoder, Field, Name};
pub(crate) use self::encoder::Encoder;

/// The default of `SETTINGS_HEADER_TABLE_SIZE`, which we keep.
const TABLE_BYTES: usize = 4096;

/// What a field counts in a table or a header list, besides its name and value.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// Appendix A. Its first index is 1, and the dynamic table follows it, newest field first.
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

/// The first byte of a representation: its high bits, and the mask of the number in the others.
#[derive(Clone, Copy)]
struct Prefix {
    tag: u8,
    mask: u8,
}

const INDEXED: Prefix = Prefix { tag: 0x80, mask: 0x7f };
const ADDED_LITERAL: Prefix = Prefix { tag: 0x40, mask: 0x3f };
const TABLE_SIZE: Prefix = Prefix { tag: 0x20, mask: 0x1f };
/// With the next higher bit, it is "never indexed", which matters only to proxies.
const LITERAL: Prefix = Prefix { tag: 0x00, mask: 0x0f };
const HUFFMAN_STRING: Prefix = Prefix { tag: 0x80, mask: 0x7f };
const PLAIN_STRING: Prefix = Prefix { tag: 0x00, mask: 0x7f };

impl Prefix {
    fn matches(self, byte: u8) -> bool {
        byte & !self.mask == self.tag
    }
}
