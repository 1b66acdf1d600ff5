//! Keeps failure documents in an anonymous temporary file, so that only one is in memory at a time.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

use crate::cli::operator::{Exit, ToolError};

pub(super) struct Spool(File);

/// Where a document is in a [`Spool`].
#[derive(Clone, Copy, Default)]
pub(super) struct Spooled {
    offset: u64,
    length: usize,
}

impl Spool {
    pub(super) fn new() -> Result<Self, ToolError> {
        tempfile::tempfile().map(Self).map_err(failed)
    }

    pub(super) fn push(&mut self, document: &[u8]) -> Result<Spooled, ToolError> {
        let offset = self.0.seek(SeekFrom::End(0)).map_err(failed)?;
        self.0.write_all(document).map_err(failed)?;
        Ok(Spooled { offset, length: document.len() })
    }

    pub(super) fn get(&mut self, spooled: Spooled) -> Result<Vec<u8>, ToolError> {
        let mut document = vec![0; spooled.length];
        self.0.seek(SeekFrom::Start(spooled.offset)).map_err(failed)?;
        self.0.read_exact(&mut document).map_err(failed)?;
        Ok(document)
    }
}

fn failed(error: io::Error) -> ToolError {
    let text = format!("cannot keep the batches in a temporary file (see TMPDIR): {error}");
    ToolError::new(Exit::Failed, text)
}
