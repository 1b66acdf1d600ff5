//! Receives a large reply within the memory budget (§read-ahead-in-bounds).
//!
//! The SDK would collect every reply as it comes, copy it, and count the wait against the call's timeout. So the body is
//! taken from it once the headers have arrived, and is read here.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use aws_sdk_lambda::config::interceptors::BeforeDeserializationInterceptorContextMut;
use aws_sdk_lambda::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_types::body::SdkBody;
use futures_util::FutureExt;
use http_body::Body;
use tokio::time::timeout;

use super::GRACE;
use crate::aws::MayStayUnread;
use crate::handler::batch::StoppedClock;
use crate::handler::reply::SMALL_REPLY;
use crate::handler::{Batch, ReplyCharge};
use crate::util::sync::lock;

/// Lambda's limit on a reply, rounded up. One of unknown length is assumed to reach it.
const LARGEST_REPLY: usize = (6 << 20) + 1024;

/// A function's reply. A large one keeps its memory, and the call's clock stopped, until it has been interpreted.
pub(crate) struct Reply {
    text: Vec<u8>,
    charge: Option<ReplyCharge>,
    _clock: Option<StoppedClock>,
}

impl Reply {
    pub(super) fn small(text: Vec<u8>) -> Self {
        Self { text, charge: None, _clock: None }
    }
}

impl AsRef<[u8]> for Reply {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

/// An interceptor that takes the body of a function's reply, unless that is known to be small.
#[derive(Clone, Debug, Default)]
pub(super) struct TakeLargeBody(Arc<Mutex<Option<UnreadBody>>>);

impl TakeLargeBody {
    pub(super) fn body(&self) -> Option<UnreadBody> {
        lock(&self.0).take()
    }
}

impl Intercept for TakeLargeBody {
    fn name(&self) -> &'static str {
        "TakeLargeBody"
    }

    fn modify_before_deserialization(
        &self,
        context: &mut BeforeDeserializationInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response_mut();
        let stated = response.headers().get("content-length").and_then(|text| text.parse().ok());
        let length = stated.or(response.body().bytes().map(<[u8]>::len));
        if response.status().is_success() && length.is_none_or(|length| length > SMALL_REPLY) {
            let may_wait = response.extension::<MayStayUnread>().is_some();
            let chunks = std::mem::replace(response.body_mut(), SdkBody::empty());
            *lock(&self.0) = Some(UnreadBody { chunks, length, may_wait });
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct UnreadBody {
    chunks: SdkBody,
    length: Option<usize>,
    /// Otherwise its wait could stall the reply that it waits for.
    may_wait: bool,
}

/// A body that broke off or stalled.
pub(super) struct LostBody {
    pub(super) error: BoxError,
    /// Whether it had waited for memory, for which the server may not have had the patience.
    pub(super) has_waited: bool,
}

impl UnreadBody {
    pub(super) async fn receive(mut self, batch: &Batch) -> Result<Reply, LostBody> {
        let mut reply = Reply { _clock: batch.stop_clock(), ..Reply::small(Vec::new()) };
        let failed = |has_waited| move |error| LostBody { error, has_waited };
        if self.length.is_none() {
            let has_ended = self.read_beyond(SMALL_REPLY, &mut reply.text).await;
            if has_ended.map_err(failed(false))? {
                return Ok(reply);
            }
        }

        let expected = self.length.map_or(LARGEST_REPLY, |length| length.min(LARGEST_REPLY));
        let memory = batch.reply_memory();
        let mut has_waited = false;
        if let Some(memory) = memory.clone().filter(|_| self.may_wait) {
            let mut room = memory.reserve(expected);
            reply.charge = room.as_mut().now_or_never();
            has_waited = reply.charge.is_none();
            if has_waited {
                reply.charge = Some(room.await);
            }
        }

        reply.text.reserve_exact(expected.saturating_sub(reply.text.len()));
        self.read_beyond(usize::MAX, &mut reply.text).await.map_err(failed(has_waited))?;
        reply.text.shrink_to_fit();
        reply.charge = memory.map(|memory| memory.charge(reply.text.len()));
        Ok(reply)
    }

    /// Appends to `text` until that has more than so many `bytes`. Returns whether the body has ended before.
    async fn read_beyond(&mut self, bytes: usize, text: &mut Vec<u8>) -> Result<bool, BoxError> {
        while text.len() <= bytes {
            // Each chunk has its own timeout, so that a reader that is short of CPU does not run into it.
            let next = poll_fn(|task| Pin::new(&mut self.chunks).poll_frame(task));
            let Some(frame) = timeout(GRACE, next).await? else { return Ok(true) };
            if let Some(chunk) = frame?.data_ref() {
                text.extend_from_slice(chunk);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll};
    use std::time::Duration;

    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use http_body::Frame;
    use tokio::sync::{Semaphore, mpsc};

    use super::*;
    use crate::handler::ReplyMemory;
    use crate::handler::testing::{batch, plain};

    /// Has room for as many replies as it has permits, and lists the sizes that it is asked for.
    struct Memory {
        room: Semaphore,
        sizes: Mutex<Vec<usize>>,
    }

    impl ReplyMemory for Memory {
        fn reserve(self: Arc<Self>, bytes: usize) -> BoxFuture<'static, ReplyCharge> {
            Box::pin(async move {
                self.room.acquire().await.unwrap().forget();
                self.charge(bytes)
            })
        }

        fn charge(self: Arc<Self>, bytes: usize) -> ReplyCharge {
            lock(&self.sizes).push(bytes);
            Box::new(())
        }
    }

    /// A body that stalls unless its sender is dropped.
    struct Chunks(mpsc::UnboundedReceiver<Bytes>);

    impl Body for Chunks {
        type Data = Bytes;
        type Error = !;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            task: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
            self.0.poll_recv(task).map(|chunk| chunk.map(Frame::data).map(Ok))
        }
    }

    /// A body with so many chunks of 50,000 bytes.
    fn body(chunks: usize, length: Option<usize>) -> (UnreadBody, mpsc::UnboundedSender<Bytes>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (0..chunks).for_each(|_| sender.send(vec![b' '; 50_000].into()).unwrap());
        (
            UnreadBody { chunks: SdkBody::from_body_1_x(Chunks(receiver)), length, may_wait: true },
            sender,
        )
    }

    fn call_with_room(replies: usize) -> (Batch, Arc<Memory>) {
        let memory = Arc::new(Memory { room: Semaphore::new(replies), sizes: Mutex::default() });
        let batch = batch([plain(1)]);
        batch.set_reply_memory(memory.clone());
        batch.begins();
        (batch, memory)
    }

    /// §read-ahead-in-bounds
    #[seeded::test]
    async fn a_large_reply_waits_for_memory_on_a_stopped_clock() {
        let long = Duration::from_secs(600);
        for (length, reserved) in [(Some(150_000), 150_000), (None, LARGEST_REPLY)] {
            let (batch, memory) = call_with_room(0);
            let (body, _) = body(3, length);
            let mut receiving = pin!(body.receive(&batch));
            assert!(timeout(long, &mut receiving).await.is_err());

            memory.room.add_permits(1);
            assert_eq!(receiving.await.ok().unwrap().text.len(), 150_000);
            assert_eq!(*lock(&memory.sizes), [reserved, 150_000]);
            assert_eq!((batch.at_work(), batch.reply_time()), (Duration::ZERO, long));
        }
    }

    #[seeded::test]
    async fn a_small_reply_and_one_of_another_client_never_wait() {
        let (batch, memory) = call_with_room(0);
        let (small, _) = body(1, None);
        assert!(small.receive(&batch).now_or_never().unwrap().is_ok());
        let (large, _) = body(3, None);
        assert!(
            UnreadBody { may_wait: false, ..large }.receive(&batch).now_or_never().unwrap().is_ok()
        );
        assert_eq!(*lock(&memory.sizes), [150_000]);
    }

    #[seeded::test]
    async fn a_stalled_reply_says_whether_it_had_waited() {
        for room in [0, 1] {
            let (batch, memory) = call_with_room(room);
            let (body, _stalls) = body(1, Some(150_000));
            let mut receiving = pin!(body.receive(&batch));
            assert!(receiving.as_mut().now_or_never().is_none());
            memory.room.add_permits(1);
            assert_eq!(receiving.await.err().unwrap().has_waited, room == 0);
        }
    }
}
