//! Recognises a compressed payload by its header.

use std::fmt;

use serde::Serialize;

/// The magic number of gzip, and its only compression method.
const GZIP: [u8; 3] = [0x1f, 0x8b, 8];

/// The flag of a zlib stream that only the owner of its preset dictionary can decompress.
const NEEDS_DICTIONARY: u8 = 0x20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Compression {
    Gzip,
    Zlib,
}

impl Compression {
    /// The format that the first bytes suggest. A zlib header (RFC 1950) has only two, so other data can match it.
    pub(crate) fn detect(data: &[u8]) -> Option<Self> {
        let &[method, flags, ..] = data else { return None };
        let is_zlib = method & 0x8f == 8
            && flags & NEEDS_DICTIONARY == 0
            && u16::from_be_bytes([method, flags]).is_multiple_of(31);
        if data.starts_with(&GZIP) { Some(Self::Gzip) } else { is_zlib.then_some(Self::Zlib) }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gzip => "gzip",
            Self::Zlib => "zlib",
        })
    }
}
