//! What is done with each record. Your code goes here.

use leasehold::{HandlerError, Record};

/// Handles one record. Those of a shard come in order, and may come again after a crash.
///
/// After an error the shard waits at this record, which is tried again. Other shards go on.
pub async fn handle(record: Record) -> Result<(), HandlerError> {
    let text = std::str::from_utf8(&record.data)?;
    // Payloads may be confidential, so a release build keeps them out of the log.
    if cfg!(debug_assertions) {
        println!("handled {}: {}", record.sequence, text.escape_debug());
    } else {
        println!("handled {}: {} bytes", record.sequence, text.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use leasehold::{Batch, Handled, Handler, each};

    use super::handle;

    #[tokio::test]
    async fn text_is_handled() {
        let batch = Batch::of(["one", "two"]).build();
        assert_eq!(each(handle).handle(batch).await, Ok(Handled::All));
    }

    #[tokio::test]
    async fn other_bytes_fail() {
        let batch = Batch::of([b"\xFF"]).build();
        assert!(each(handle).handle(batch).await.is_err());
    }
}
