//! The trace context that a handler passes on to the function that it calls.
#![cfg_attr(
    not(all(feature = "otel", feature = "lambda-target")),
    allow(dead_code, reason = "the export creates it, and the Lambda target reads it")
)]

/// The formats in which a trace context is passed on (`OTEL_PROPAGATORS`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Propagators {
    pub(crate) trace_context: bool,
    pub(crate) xray: bool,
}

/// Identifies the span of a handler call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TraceContext {
    pub(crate) trace_id: u128,
    pub(crate) span_id: u64,
    pub(crate) is_sampled: bool,
    pub(crate) propagators: Propagators,
}

impl TraceContext {
    /// The value of W3C's `traceparent`, if that format is enabled.
    pub(crate) fn traceparent(&self) -> Option<String> {
        let Self { trace_id, span_id, is_sampled, propagators } = *self;
        let flags = u8::from(is_sampled);
        propagators.trace_context.then(|| format!("00-{trace_id:032x}-{span_id:016x}-{flags:02x}"))
    }

    /// The value of `X-Amzn-Trace-Id`, if that format is enabled.
    pub(crate) fn xray_header(&self) -> Option<String> {
        let Self { trace_id, span_id, is_sampled, propagators } = *self;
        propagators.xray.then(|| {
            let id = format!("{trace_id:032x}");
            let sampled = u8::from(is_sampled);
            format!("Root=1-{}-{};Parent={span_id:016x};Sampled={sampled}", &id[..8], &id[8..])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_leading_zeros() {
        let propagators = Propagators { trace_context: true, xray: true };
        let context = TraceContext { trace_id: 0xab, span_id: 0xc, is_sampled: false, propagators };
        assert_eq!(
            context.traceparent().unwrap(),
            "00-000000000000000000000000000000ab-000000000000000c-00"
        );
        assert_eq!(
            context.xray_header().unwrap(),
            "Root=1-00000000-0000000000000000000000ab;Parent=000000000000000c;Sampled=0"
        );
    }
}
