//! Identifies the running executable without a cryptographic hash, which takes 2 s in a function of 128 MB.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};

const CHUNK_BYTES: usize = 64 * 1024;

/// Bytes that differ between builds. cargo-lambda writes no build id, so they are the file's checksum.
pub(super) fn identity() -> io::Result<[u8; 4]> {
    checksum(File::open(std::env::current_exe()?)?)
}

/// The CRC-32, which the processor computes at several gigabytes a second.
fn checksum(file: impl Read) -> io::Result<[u8; 4]> {
    let mut reader = BufReader::with_capacity(CHUNK_BYTES, file);
    let mut sum = crc32fast::Hasher::new();
    loop {
        let chunk = reader.fill_buf()?;
        let length = chunk.len();
        if length == 0 {
            return Ok(sum.finalize().to_be_bytes());
        }
        sum.update(chunk);
        reader.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_changed_byte_counts() {
        let file = vec![0x90; 200_000];
        let original = checksum(&*file).unwrap();
        assert_eq!(checksum(&*file).unwrap(), original);
        for offset in [0, CHUNK_BYTES - 1, CHUNK_BYTES, file.len() - 1] {
            let mut changed = file.clone();
            changed[offset] ^= 0xff;
            assert_ne!(checksum(&*changed).unwrap(), original, "{offset}");
        }
    }
}
