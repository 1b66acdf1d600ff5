//! Unpacks KPL aggregates and compressed payloads, for every command that shows records.

use std::io::Read;

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use serde::Serialize;

use crate::esm::Base64;
use crate::record::Record;
use crate::record::compression::Compression;
use crate::record::kpl::{self, Unpacked, Users};

/// The most that one [`Decompressor`] produces.
const LIMIT_MIB: u64 = 16;

/// The user records of an aggregate, or `None` for any other record. The error describes a malformed aggregate.
pub(in crate::cli) fn user_records(record: &Record) -> Result<Option<Users>, String> {
    // A consumer unpacks only one level.
    if record.sub_sequence.is_some() {
        return Ok(None);
    }
    match kpl::open(record) {
        Unpacked::Plain => Ok(None),
        Unpacked::Users(users) => Ok(Some(users)),
        Unpacked::Broken(problem) => Err(format!("a malformed KPL aggregate ({problem})")),
    }
}

/// A record with its payload decompressed, if possible.
pub(in crate::cli) struct Decoded {
    pub(in crate::cli) record: Record,
    /// The compression that was undone, or why the payload is still as stored.
    pub(in crate::cli) compression: Result<Option<Compression>, String>,
}

/// Decompresses payloads until their total size reaches the limit.
pub(in crate::cli) struct Decompressor {
    remaining: u64,
}

impl Decompressor {
    pub(in crate::cli) fn new() -> Self {
        Self { remaining: LIMIT_MIB << 20 }
    }

    pub(in crate::cli) fn decode(&mut self, mut record: Record) -> Decoded {
        let compression = self.decompress(&record.data).map(|plain| {
            let (compression, data) = plain?;
            record.data = data.into();
            Some(compression)
        });
        Decoded { record, compression }
    }

    fn decompress(&mut self, data: &[u8]) -> Result<Option<(Compression, Vec<u8>)>, String> {
        let Some(compression) = Compression::detect(data) else { return Ok(None) };
        let mut input = data;
        let mut plain = Vec::new();
        let limit = self.remaining;
        let decoder: Box<dyn Read> = match compression {
            Compression::Gzip => Box::new(MultiGzDecoder::new(&mut input)),
            Compression::Zlib => Box::new(ZlibDecoder::new(&mut input)),
        };
        let read = decoder.take(limit + 1).read_to_end(&mut plain);
        self.remaining = limit.saturating_sub(plain.len() as u64);
        match read {
            Ok(size) if size as u64 > limit => {
                Err(format!("{compression} that exceeds {LIMIT_MIB} MiB when decompressed"))
            }
            Ok(_) if input.is_empty() => Ok(Some((compression, plain))),
            Err(error) if compression == Compression::Gzip => {
                Err(format!("invalid gzip ({error})"))
            }
            // The payload only began like zlib.
            _ => Ok(None),
        }
    }
}

/// An element of the JSON field `unpacked`. The payload is in `text` if it is UTF-8, and otherwise in `data`.
#[derive(Serialize)]
pub(in crate::cli) struct UnpackedJson<'a> {
    sub_sequence: Option<u64>,
    partition_key: Option<&'a str>,
    compression: Option<Compression>,
    text: Option<&'a str>,
    data: Option<Base64<'a>>,
}

impl Decoded {
    pub(in crate::cli) fn undone(&self) -> Option<Compression> {
        self.compression.as_ref().ok().copied().flatten()
    }

    pub(in crate::cli) fn json(&self) -> UnpackedJson<'_> {
        let text = std::str::from_utf8(&self.record.data).ok();
        UnpackedJson {
            sub_sequence: self.record.sub_sequence,
            partition_key: self.record.partition_key.as_deref(),
            compression: self.undone(),
            text,
            data: text.is_none().then_some(Base64(&self.record.data)),
        }
    }
}

#[cfg(test)]
pub(in crate::cli) mod fixtures {
    use std::io::Write;

    use flate2::write::{GzEncoder, ZlibEncoder};

    pub(in crate::cli) fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    pub(in crate::cli) fn zlib(data: &[u8]) -> Vec<u8> {
        let mut encoder = ZlibEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }
}
