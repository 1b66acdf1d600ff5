//! Decompresses payloads.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;

/// The largest payload after decompression.
const MOST_MIB: u64 = 16;

/// The magic number of gzip, and its only compression method.
const GZIP: [u8; 3] = [0x1f, 0x8b, 8];

/// The decompressed payload, or `None` if it is not gzip. The error says why it cannot be decompressed.
pub(super) fn gunzip(data: &[u8]) -> Result<Option<Bytes>, String> {
    if !data.starts_with(&GZIP) {
        return Ok(None);
    }
    let (mut plain, most) = (Vec::new(), MOST_MIB << 20);
    match MultiGzDecoder::new(data).take(most + 1).read_to_end(&mut plain) {
        Ok(size) if size as u64 <= most => Ok(Some(plain.into())),
        Ok(_) => Err(format!("is larger than {MOST_MIB} MiB when decompressed")),
        Err(error) => Err(format!("is not valid gzip ({error})")),
    }
}
