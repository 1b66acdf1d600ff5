//! The one table that defines all counters.

/// Calls `$then!` with the table, after `$first` if that is given.
///
/// Each line generates a counter, and documented fields of [`Summary`](crate::Summary) and
/// [`StreamMetrics`](crate::StreamMetrics). To count something new, add a line here and call `counters.name.add(n)`.
/// `[serde(skip)]` omits it from a summary's JSON. Only a line with a name and a unit becomes a CloudWatch metric,
/// because each is billed. `make reference` lists those in docs/reference/metrics.md.
macro_rules! counted {
    ($then:ident $($first:tt)?) => {
        $then! {
            $($first)?
            /// Records handled successfully.
            records [] "Records" "Count";
            /// Payload bytes of the records handled successfully.
            bytes [] "Bytes" "Bytes";
            /// Records that the filter excluded. They are checkpointed too, but counted only here.
            filtered [] "FilteredRecords" "Count";
            /// Those of the filtered records whose payload is not JSON, so that a `data` filter could not read it.
            filter_unreadable [];
            /// Records that a handler failed on, counted once per attempt.
            failed_records [] "FailedRecords" "Count";
            /// Records that were given up and sent to the on-failure destination.
            given_up [] "GivenUpRecords" "Count";
            /// Batch retries.
            retries [serde(skip)] "Retries" "Count";
            /// Time spent in handlers, in milliseconds, summed over all shards.
            handler_ms [serde(skip)] "HandlerMilliseconds" "Milliseconds";
            /// Conditional writes to the lease table, including retries.
            lease_writes [];
            /// Rows read from the lease table.
            lease_reads [];
            /// Calls that the stream, the lease table or a transaction's table throttled.
            throttled [] "Throttles" "Count";
            /// Gaps in which records expired from the stream before they were read.
            // §gap-is-counted
            gaps [] "Gaps" "Count";
            /// `GetRecords` replies that contradict themselves or the shard listing: no next iterator for an open
            /// shard, an iterator that moves backwards, or records out of order. Their records are delivered, and
            /// reading continues after them.
            // §distrust-one-reply
            malformed_replies [] "MalformedReplies" "Count";
            /// User records of KPL aggregates whose keys belong to another shard, for example after a reshard. They are
            /// still delivered.
            outside_hash_range [];
            /// Leases acquired.
            taken [serde(skip)] "LeasesTaken" "Count";
            /// Leases lost.
            lost [] "LeasesLost" "Count";
        }
    };
}
pub(crate) use counted;
