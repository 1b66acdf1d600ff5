//! Identifies the running executable without a cryptographic hash, which takes 2 s in a function of 128 MB.
//!
//! One note of the ELF format is all that is needed, which does not justify a parser such as `object` in the function.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};

/// Linkers put the program headers and the notes at the start of the file.
const HEAD_BYTES: u64 = 64 * 1024;

/// The magic number of a 64-bit little-endian ELF file, which both of Lambda's architectures use.
const MAGIC: &[u8] = b"\x7fELF\x02\x01";
const PT_NOTE: usize = 4;
const NT_GNU_BUILD_ID: usize = 3;

/// Bytes that differ between builds: the linker's build id, or else a checksum. cargo-lambda writes no build id unless
/// it is passed `-Wl,--build-id`.
pub(super) fn identity() -> io::Result<Vec<u8>> {
    identity_of(File::open(std::env::current_exe()?)?)
}

fn identity_of(mut file: impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    file.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    match build_id(&head) {
        Some(id) => Ok(id.to_vec()),
        None => checksum(head.as_slice().chain(file)),
    }
}

/// The CRC-32, which the processor computes at several gigabytes a second.
fn checksum(file: impl Read) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::with_capacity(HEAD_BYTES as usize, file);
    let mut sum = crc32fast::Hasher::new();
    loop {
        let chunk = reader.fill_buf()?;
        let length = chunk.len();
        if length == 0 {
            return Ok(sum.finalize().to_be_bytes().to_vec());
        }
        sum.update(chunk);
        reader.consume(length);
    }
}

/// The little-endian number of `size` bytes at `offset`.
fn number(bytes: &[u8], offset: usize, size: usize) -> Option<usize> {
    let digits = bytes.get(offset..)?.get(..size)?.iter().rev();
    digits.fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte)).try_into().ok()
}

fn build_id(head: &[u8]) -> Option<&[u8]> {
    head.strip_prefix(MAGIC)?;
    // `e_phoff`, `e_phentsize` and `e_phnum`.
    let table = number(head, 32, 8)?;
    let size = number(head, 54, 2)?;
    let count = number(head, 56, 2)?;
    let headers = head.get(table..)?.chunks_exact(size.max(1)).take(count);
    headers.filter(|header| number(header, 0, 4) == Some(PT_NOTE)).find_map(|header| {
        // `p_offset` and `p_filesz`.
        id_among(head.get(number(header, 8, 8)?..)?.get(..number(header, 32, 8)?)?)
    })
}

/// A note is the sizes of its name and its content, its type, and then those two, each padded to four bytes.
fn id_among(mut notes: &[u8]) -> Option<&[u8]> {
    loop {
        let name_size = number(notes, 0, 4)?;
        let size = number(notes, 4, 4)?;
        let (name, rest) = notes.get(12..)?.split_at_checked(name_size.next_multiple_of(4))?;
        if name == b"GNU\0" && number(notes, 8, 4)? == NT_GNU_BUILD_ID && size > 0 {
            return rest.get(..size);
        }
        notes = rest.get(size.next_multiple_of(4)..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An executable with one segment of notes of these types, whose contents are `id`, and then 200 KB of code.
    fn executable(types: &[u32], id: &[u8; 8]) -> Vec<u8> {
        let mut file = vec![0; 120];
        file[..6].copy_from_slice(MAGIC);
        file[32] = 64;
        file[54] = 56;
        file[56] = 1;
        file[64] = 4;
        file[72] = 120;
        file[96] = 24 * types.len() as u8;
        for kind in types {
            file.extend([4, 8, *kind].into_iter().flat_map(u32::to_le_bytes));
            file.extend(b"GNU\0".iter().chain(id));
        }
        file.resize(200_000, 0x90);
        file
    }

    #[test]
    fn the_build_id_is_found_among_other_notes() {
        assert_eq!(identity_of(&*executable(&[1, 3], b"build-id")).unwrap(), b"build-id");
    }

    #[test]
    fn without_a_build_id_any_changed_byte_counts() {
        let file = executable(&[1], b"abi-tag ");
        let original = identity_of(&*file).unwrap();
        assert_eq!(identity_of(&*file).unwrap(), original);
        for offset in (0..144).chain([HEAD_BYTES as usize, file.len() - 1]) {
            let mut changed = file.clone();
            changed[offset] ^= 0xff;
            assert_ne!(identity_of(&*changed).unwrap(), original, "{offset}");
        }
    }
}
