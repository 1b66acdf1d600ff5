//! Writes parts as gzip files, and joins them into one without compressing anything again.
//!
//! Concatenated files would be valid too, but Java's and Python's readers can stop after the first, without an error.
//! So a part is [`HEADER`], compressed blocks that end on a whole byte, [`LAST_BLOCK`] and a trailer. A join copies the
//! blocks of all parts between one header and one trailer.

use std::io::Write;

use anyhow::{Context, ensure};
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;

/// Compression is the largest use of CPU. Level 6 makes objects a fifth smaller, but takes over twice the time.
const LEVEL: u32 = 2;

/// Its last byte names Unix as the system. The blocks of a staged part that names none cannot be copied.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3];

/// The end of a flush. Before 1.1.11, flate2 could leave it out, and the part would be corrupt.
const FLUSH_MARK: [u8; 4] = [0, 0, 0xff, 0xff];

/// An empty block that ends the compressed data.
const LAST_BLOCK: [u8; 2] = [3, 0];

/// Lines are compressed as they come, so that a batch of compressed records need not fit in memory.
const BUFFER_BYTES: usize = 256 << 10;

/// What a trailer says about the uncompressed text.
#[derive(Default)]
struct Trailer {
    checksum: Hasher,
    length: u64,
}

impl Trailer {
    /// Ends `file` with the last block and the trailer, which has the length modulo 4 GiB.
    fn write(self, file: &mut Vec<u8>) {
        file.extend(LAST_BLOCK);
        file.extend(self.checksum.finalize().to_le_bytes());
        file.extend((self.length as u32).to_le_bytes());
    }
}

pub struct PartWriter {
    buffer: Vec<u8>,
    encoder: DeflateEncoder<Vec<u8>>,
    trailer: Trailer,
}

impl PartWriter {
    pub fn new() -> Self {
        let encoder = DeflateEncoder::new(HEADER.to_vec(), Compression::new(LEVEL));
        Self { buffer: Vec::new(), encoder, trailer: Trailer::default() }
    }

    pub fn write_line(&mut self, line: &str) -> anyhow::Result<()> {
        self.buffer.extend_from_slice(line.as_bytes());
        self.buffer.push(b'\n');
        if self.buffer.len() >= BUFFER_BYTES {
            self.compress_buffer()?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> anyhow::Result<Vec<u8>> {
        self.compress_buffer()?;
        // A join needs the true length to combine the checksums.
        u32::try_from(self.trailer.length).context("a batch has over 4 GiB: lower BatchSize")?;
        // This ends on a whole byte, and without a last block.
        let mut part = self.encoder.flush_finish()?;
        ensure!(
            part.ends_with(&FLUSH_MARK),
            "flate2 has not flushed a part: run `cargo update flate2`"
        );
        self.trailer.write(&mut part);
        part.shrink_to_fit();
        Ok(part)
    }

    fn compress_buffer(&mut self) -> anyhow::Result<()> {
        self.encoder.write_all(&self.buffer)?;
        self.trailer.checksum.update(&self.buffer);
        self.trailer.length += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

/// Appends parts to an object, whose earlier bytes need not stay in memory.
#[derive(Default)]
pub struct Joiner {
    /// Set once a header is written, until its trailer is.
    pending: Option<Trailer>,
}

impl Joiner {
    pub fn append(&mut self, part: &[u8], object: &mut Vec<u8>) {
        let Some((blocks, of_part)) = split(part) else {
            // A part with another header stays a gzip member of its own.
            self.finish(object);
            return object.extend_from_slice(part);
        };
        if self.pending.is_none() {
            object.extend(HEADER);
        }
        object.extend_from_slice(blocks);

        let trailer = self.pending.get_or_insert_default();
        trailer.checksum.combine(&of_part.checksum);
        trailer.length += of_part.length;
    }

    pub fn finish(&mut self, object: &mut Vec<u8>) {
        if let Some(trailer) = self.pending.take() {
            trailer.write(object);
        }
    }
}

/// A part's blocks and its trailer, if [`PartWriter`] wrote it.
fn split(part: &[u8]) -> Option<(&[u8], Trailer)> {
    let (rest, length) = part.strip_prefix(&HEADER)?.split_last_chunk()?;
    let (rest, checksum) = rest.split_last_chunk()?;
    let length = u32::from_le_bytes(*length).into();
    let checksum = Hasher::new_with_initial_len(u32::from_le_bytes(*checksum), length);
    Some((rest.strip_suffix(&LAST_BLOCK)?, Trailer { checksum, length }))
}
