//! An index of an aggregate's key tables.

use std::ops::Range;

use super::wire::{Field, Fields, Malformed};

pub(super) const PARTITION_KEY: &str = "partition key";
pub(super) const HASH_KEY: &str = "explicit hash key";

/// The longest partition key in bytes: Kinesis allows 256 characters of up to 4 bytes. Each user
/// record gets a copy of its key, so without this limit a small aggregate could exhaust the memory.
const LONGEST_KEY: usize = 256 * 4;

/// Tables of up to this many keys, far more than the KPL writes, are fully indexed.
const FULL_INDEX_KEYS: usize = 1024;

/// In larger tables, a key is indexed only if it ends more than this many bytes after the last
/// indexed one. The others are found by scanning.
const INDEX_STRIDE: usize = 64;

/// The positions of a message's keys.
#[derive(Debug)]
pub(super) struct Tables {
    pub(super) partition_keys: KeyTable,
    pub(super) hash_keys: KeyTable,
}

/// The positions of one table's keys.
///
/// A key may take only 2 bytes in the message, which is less than its index entry.
#[derive(Debug)]
pub(super) struct KeyTable {
    field: Field,
    count: usize,
    /// The indexed keys, which always include the first.
    places: Vec<KeySpan>,
}

/// A key's index in its table, and its byte range in the message.
#[derive(Clone, Copy, Debug)]
struct KeySpan {
    number: u32,
    start: u32,
    end: u32,
}

impl KeySpan {
    fn new(number: usize, range: &Range<usize>) -> Result<Self, Malformed> {
        let fits = |number| u32::try_from(number).map_err(|_| Malformed::TooLarge);
        Ok(Self { number: fits(number)?, start: fits(range.start)?, end: fits(range.end)? })
    }
}

impl KeyTable {
    fn new(field: Field) -> Self {
        Self { field, count: 0, places: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The key at index `number`.
    pub(super) fn get<'a>(&self, message: &'a [u8], number: usize) -> Option<&'a [u8]> {
        if number >= self.count {
            return None;
        }
        let before = if self.places.len() == self.count {
            number
        } else {
            let after = self.places.partition_point(|place| place.number as usize <= number);
            after.checked_sub(1)?
        };
        let place = self.places.get(before)?;
        let range = match number - place.number as usize {
            0 => place.start as usize..place.end as usize,
            left => {
                let fields = Fields::from(message, place.end as usize).map_while(Result::ok);
                fields.filter(|(field, _)| *field == self.field).nth(left - 1)?.1
            }
        };
        message.get(range)
    }

    /// Adds the next key of a table that has `all` keys in total.
    fn push(&mut self, range: &Range<usize>, all: usize) -> Result<(), Malformed> {
        let last = self.places.last();
        if all <= FULL_INDEX_KEYS
            || last.is_none_or(|last| range.end - last.end as usize > INDEX_STRIDE)
        {
            self.places.push(KeySpan::new(self.count, range)?);
        }
        self.count += 1;
        Ok(())
    }

    /// The heap memory used, in bytes.
    fn size(&self) -> usize {
        self.places.capacity() * size_of::<KeySpan>()
    }
}

impl Tables {
    /// Validates and indexes the tables. Also returns the number of user records.
    pub(super) fn read(message: &[u8]) -> Result<(Self, usize), Malformed> {
        let mut all_partition_keys = 0;
        let mut all_hash_keys = 0;
        let mut records = 0;
        for field in Fields::of(message) {
            match field?.0 {
                Field::PartitionKey => all_partition_keys += 1,
                Field::HashKey => all_hash_keys += 1,
                Field::Record => records += 1,
            }
        }
        let mut partition_keys = KeyTable::new(Field::PartitionKey);
        let mut hash_keys = KeyTable::new(Field::HashKey);
        for field in Fields::of(message) {
            let (field, range) = field?;
            let (table, keys, all) = match field {
                Field::PartitionKey => (PARTITION_KEY, &mut partition_keys, all_partition_keys),
                Field::HashKey => (HASH_KEY, &mut hash_keys, all_hash_keys),
                Field::Record => continue,
            };
            let index = keys.len();
            let length = range.len();
            if length > LONGEST_KEY {
                return Err(Malformed::TooLong { table, index, length });
            }
            if std::str::from_utf8(&message[range.clone()]).is_err() {
                return Err(Malformed::NotText { table, index });
            }
            keys.push(&range, all)?;
        }
        partition_keys.places.shrink_to_fit();
        hash_keys.places.shrink_to_fit();
        Ok((Self { partition_keys, hash_keys }, records))
    }

    /// The heap memory used, in bytes.
    pub(super) fn size(&self) -> usize {
        self.partition_keys.size() + self.hash_keys.size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message with `count` numbered keys in each table, and other fields between them.
    fn message(count: usize) -> Vec<u8> {
        let mut message = Vec::new();
        for number in 0..count {
            // Unknown fields, sometimes very many.
            let unknown = if number % 97 == 0 { 200 } else { number % 3 };
            message.extend([0x20, 1].repeat(unknown));
            for tag in [0x0A, 0x12] {
                let key = format!("{tag}-{number}{}", "x".repeat(number % 7));
                message.extend([tag, key.len() as u8]);
                message.extend(key.into_bytes());
                message.extend([0x1A, 4, 0x08, 0, 0x1A, 0]);
            }
        }
        message
    }

    #[test]
    fn every_key_is_found_in_full_and_sparse_indexes() {
        for count in [1, FULL_INDEX_KEYS, FULL_INDEX_KEYS + 1, 5_000] {
            let message = message(count);
            let (tables, records) = Tables::read(&message).unwrap();
            assert_eq!(records, 2 * count);
            for (keys, tag) in [(&tables.partition_keys, 0x0A), (&tables.hash_keys, 0x12)] {
                assert_eq!(keys.len(), count);
                for number in 0..count {
                    let expected = format!("{tag}-{number}{}", "x".repeat(number % 7));
                    let found = keys.get(&message, number);
                    assert_eq!(found, Some(expected.as_bytes()), "{number} of {count}");
                }
                assert_eq!(keys.get(&message, count), None);
            }
        }
    }
}
