//! The headers that the serializers of schema registries put before a payload.
//!
//! Sources: `AWSSchemaRegistryConstants` in Glue's library, and `SchemaId` in Confluent's.

/// Glue's header has the version 3, a kind of compression, and a schema's UUID.
const GLUE_HEADER: usize = 18;
const GLUE_PLAIN: [u8; 2] = [3, 0];
const GLUE_ZLIB: [u8; 2] = [3, 5];

/// The first bytes and the length of each header that leaves its payload uncompressed. Confluent's has the version 0 and
/// a schema's number, or the version 1 and its UUID.
const PLAIN_HEADERS: [(&[u8], usize); 3] = [(&GLUE_PLAIN, GLUE_HEADER), (&[0], 5), (&[1], 17)];

/// The rest of a payload that has a header, if it looks like JSON.
///
/// Avro and Protobuf have the same headers, and much binary data begins with a zero, so all of the rest counts.
#[cold]
pub(super) fn json_behind_header(payload: &[u8]) -> Option<&[u8]> {
    let (_, length) = PLAIN_HEADERS.iter().find(|(start, _)| payload.starts_with(start))?;
    let rest = payload.get(*length..)?;
    // No whitespace may lead: Avro's length of a string, or Protobuf's first tag, can be such a byte.
    let is_enclosed =
        matches!(rest.trim_ascii_end(), [b'{', .., b'}'] | [b'[', b'{', .., b'}', b']']);
    (is_enclosed && str::from_utf8(rest).is_ok()).then_some(rest)
}

/// The rest of a payload whose header announces zlib.
pub(super) fn zlib_behind_header(payload: &[u8]) -> Option<&[u8]> {
    if payload.starts_with(&GLUE_ZLIB) { payload.get(GLUE_HEADER..) } else { None }
}
