//! The body of a page, decoded as it arrives.
//!
//! The SDK keeps every chunk of a reply until the last has come, copies them together, and decodes them then: that
//! takes several times the memory of the records, and most of the time that a reader spends.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::interceptors::Intercept;
use aws_smithy_runtime_api::client::interceptors::context::BeforeDeserializationInterceptorContextMut;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::config_bag::ConfigBag;
use bytes::Bytes;
use http_body::{Body, Frame};

use crate::source::bound::{PageBound, PageBuilder};
use crate::util::sync::lock;

/// A reply is cancelled only to save more bytes than this. With HTTP/2 half as many may be on their way already, and
/// with HTTP/1.1 it costs a new connection.
const WORTH_CANCELLING: usize = 512 << 10;

/// Takes records out of a reply's text.
pub(in crate::source) trait ReplyDecoder: Send + Sync + Unpin + 'static {
    fn new(bound: &PageBound) -> Self;

    fn push(&mut self, chunk: &[u8]);

    /// Returns whether the `unread` bytes of the reply are of no use, and then counts them as discarded.
    fn abandon(&mut self, _unread: usize) -> bool {
        false
    }

    /// The first records of the reply, and the reply without them.
    fn finish(self) -> (PageBuilder, Vec<u8>);
}

/// Takes the first records out of one call's reply. The SDK's output has those that follow them, if any.
pub(in crate::source) struct FirstRecords<D> {
    bound: PageBound,
    decoded: Arc<Mutex<Option<PageBuilder>>>,
    decoder: PhantomData<fn() -> D>,
}

impl<D> Clone for FirstRecords<D> {
    fn clone(&self) -> Self {
        Self { bound: self.bound.clone(), decoded: self.decoded.clone(), decoder: PhantomData }
    }
}

impl<D> fmt::Debug for FirstRecords<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FirstRecords")
    }
}

impl<D> FirstRecords<D> {
    pub(in crate::source) fn new(bound: &PageBound) -> Self {
        Self { bound: bound.clone(), decoded: Arc::default(), decoder: PhantomData }
    }

    /// The records, which count only if the call has succeeded.
    pub(in crate::source) fn take(&self) -> PageBuilder {
        self.decoded().take().unwrap_or_else(|| PageBuilder::new(&self.bound))
    }

    fn decoded(&self) -> MutexGuard<'_, Option<PageBuilder>> {
        lock(&self.decoded)
    }
}

impl<D: ReplyDecoder> Intercept for FirstRecords<D> {
    fn name(&self) -> &'static str {
        "FirstRecords"
    }

    fn modify_before_deserialization(
        &self,
        context: &mut BeforeDeserializationInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response_mut();
        if response.status().is_success() {
            let chunks = response.take_body();
            let decoder = Some(D::new(&self.bound));
            let length = response.headers().get("content-length");
            let unread = length.and_then(|length| length.parse().ok()).unwrap_or(0);
            let body = DecodingBody { chunks, unread, decoder, records: self.clone() };
            *response.body_mut() = SdkBody::from_body_1_x(body);
        }
        Ok(())
    }
}

/// Yields one chunk: the reply without its first records.
struct DecodingBody<D> {
    chunks: SdkBody,
    /// The bytes that are still to come. A reply without a length has 0 and is read to its end, because all of it
    /// counts against the shard's quota.
    unread: usize,
    /// `None` once that was handed on.
    decoder: Option<D>,
    records: FirstRecords<D>,
}

impl<D: ReplyDecoder> Body for DecodingBody<D> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { chunks, unread, decoder, records } = self.get_mut();
        while let Some(decoder) = decoder.as_mut()
            && let Some(frame) = ready!(Pin::new(&mut *chunks).poll_frame(context))
        {
            if let Some(chunk) = frame?.data_ref() {
                decoder.push(chunk);
                *unread = unread.saturating_sub(chunk.len());
            }
            if *unread > WORTH_CANCELLING && decoder.abandon(*unread) {
                *chunks = SdkBody::empty();
            }
        }
        let Some(decoder) = decoder.take() else { return Poll::Ready(None) };
        let (first, rest) = decoder.finish();
        *records.decoded() = Some(first);
        Poll::Ready(Some(Ok(Frame::data(rest.into()))))
    }
}
