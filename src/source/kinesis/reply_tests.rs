//! Replies of `GetRecords` that arrive in pieces, through the SDK.

use std::time::Duration;

use aws_sdk_kinesis::config::{BehaviorVersion, Credentials, Region};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use tokio::time::{Instant, Interval, interval};

use crate::source::{KinesisApi, KinesisSource, Page, SourceError};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use http_body::{Body, Frame};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

const PAGE: &[u8] =
    br#"{"Records":[{"SequenceNumber":"7","Data":"b25l"}],"NextShardIterator":"next"}"#;

/// So many bytes every 100 ms.
struct Trickle(Bytes, usize, Interval);

impl Body for Trickle {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.0.is_empty() {
            return Poll::Ready(None);
        }
        ready!(self.2.poll_tick(context));
        let size = self.1.min(self.0.len());
        Poll::Ready(Some(Ok(Frame::data(self.0.split_to(size)))))
    }
}

/// Answers each call with the same body.
#[derive(Clone, Debug)]
struct Canned {
    body: Bytes,
    chunk: usize,
    announced: usize,
}

impl HttpConnector for Canned {
    fn call(&self, _: HttpRequest) -> HttpConnectorFuture {
        let body = Trickle(self.body.clone(), self.chunk, interval(Duration::from_millis(100)));
        let mut reply = HttpResponse::new(200.try_into().unwrap(), SdkBody::from_body_1_x(body));
        reply.headers_mut().insert("content-length", self.announced.to_string());
        HttpConnectorFuture::ready(Ok(reply))
    }
}

fn client(reply: Canned) -> aws_sdk_kinesis::Client {
    let config = aws_sdk_kinesis::Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("us-east-1"))
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .retry_config(crate::aws::no_retries())
        .http_client(http_client_fn(move |_, _| SharedHttpConnector::new(reply.clone())));
    aws_sdk_kinesis::Client::from_conf(config.build())
}

async fn read(announced: usize) -> Result<Page, SourceError> {
    let source = KinesisSource::new(&client(Canned { body: PAGE.into(), chunk: 1, announced }));
    source.records(&"orders".parse().unwrap(), "iterator", 1).await
}

#[seeded::test]
async fn a_page_that_comes_byte_by_byte_is_whole() {
    assert_eq!(read(PAGE.len()).await.unwrap().records[0].data, "one");
}

#[seeded::test]
async fn no_memory_is_reserved_for_a_length_that_no_page_has() {
    assert_eq!(read(usize::MAX).await.unwrap().records.len(), 1);
}

/// §read-ahead-in-bounds
#[seeded::test]
async fn a_reply_that_does_not_fit_leads_nowhere() {
    let record =
        |n| format!(r#"{{"SequenceNumber":"{n}","Data":"b25l","ApproximateArrivalTimestamp":17}}"#);
    let body = format!(
        r#"{{"MillisBehindLatest":0,"ChildShards":[{{"ShardId":"a","ParentShards":[]}}],"Records":[{},{}]}}"#,
        record(1),
        record(2)
    );
    let reply = Canned { announced: body.len(), body: body.into(), chunk: 50 };
    let source = KinesisSource::new(&client(reply));
    let bound = crate::source::bound::tests::within(200);
    let read = source.records_within(&"orders".parse().unwrap(), "it", &bound).await.unwrap();
    assert!(read.overflow.is_some());
    let Page { records, behind_ms, has_children, .. } = read.page;
    assert_eq!((records.len(), behind_ms, has_children), (1, None, false));
}

/// §within-the-limits: the bytes that are never received still count against the quota.
#[seeded::test]
async fn a_long_reply_is_cancelled_once_no_more_of_it_is_kept() {
    let record = |size: usize| {
        let data = "AAAA".repeat(size / 3);
        format!(r#"{{"SequenceNumber":"7","Data":"{data}","ApproximateArrivalTimestamp":17}}"#)
    };
    // A first record that does not fit is received whole, so that the next call knows its size.
    for (sizes, kept, chunks) in [([30, 900_000, 900_000], 1, 1), ([900_000, 30, 900_000], 0, 13)] {
        let body = format!(r#"{{"Records":[{}]}}"#, sizes.map(record).join(","));
        let reply = Canned { announced: body.len(), body: body.into(), chunk: 100_000 };
        let source = KinesisSource::new(&client(reply));
        let began = Instant::now();
        let bound = crate::source::bound::tests::within(200);
        let read = source.records_within(&"orders".parse().unwrap(), "it", &bound).await.unwrap();
        assert_eq!(
            (read.page.records.len(), began.elapsed().as_millis() / 100 + 1),
            (kept, chunks)
        );
        assert!((1_800_000..1_801_000).contains(&read.payload), "{}", read.payload);
        assert_eq!(read.overflow.unwrap().first_record > 900_000, kept == 0);
    }
}

/// Picks a random element, with a strong bias towards the first.
fn usually<'a>(rng: &mut fastrand::Rng, all: &[&'a str]) -> &'a str {
    all[if rng.u8(..6) == 0 { rng.usize(..all.len()) } else { 0 }]
}

/// A payload as JSON. One in four is large enough to be decoded while it arrives, and may end unusually.
fn any_payload(rng: &mut fastrand::Rng) -> String {
    if rng.u8(..4) > 0 {
        return r#""b25l""#.to_owned();
    }
    let text: String = (0..4 * rng.usize(8_000..16_000)).map(|_| rng.alphanumeric()).collect();
    let end = usually(rng, &["", "QQ==", r"\/w==", "QQ==QUJD", "Q", r#"","Data":"b25l"#]);
    format!("\"{text}{end}\"")
}

fn any_record(rng: &mut fastrand::Rng) -> String {
    let payload = any_payload(rng);
    let nested = format!(r#"{{"Data":{payload}}}"#);
    let longer = format!(r#"0,"a\"Data":{payload}"#);
    let number = format!("\"{}\"", rng.u128(..));
    let time = format!("1.7{:011}E9", rng.u64(..100_000_000_000));
    let members: [(&str, &[&str]); 5] = [
        ("SequenceNumber", &[&number, r#""007""#, r#""x""#, "7", "null", ""]),
        ("Data", &[&payload, r#""\/w==""#, r#""""#, r#""b2""#, "null", ""]),
        ("PartitionKey", &[r#""k""#, r#""é\"},{\ud83d\ude00""#, r#""""#, "null", ""]),
        ("ApproximateArrivalTimestamp", &[&time, "1700000000", "0", "-1.5", "1e30", "null", ""]),
        ("Future", &["", r#"{"Records":[{}]}"#, &nested, &longer]),
    ];
    let members = members.map(|(name, values)| (name, usually(rng, values)));
    let present = members.iter().filter(|(_, value)| !value.is_empty());
    let mut members: Vec<_> = present.map(|(name, value)| format!("\"{name}\":{value}")).collect();
    rng.shuffle(&mut members);
    format!("{{{}}}", members.join(","))
}

fn any_reply(rng: &mut fastrand::Rng) -> Vec<u8> {
    let decoy = format!(r#""Records":[{}]"#, any_record(rng));
    let nested = format!(r#""Future":{{{decoy}}},"#);
    let longer = format!(r#""a\{decoy},"#);
    let head = usually(rng, &[r#""MillisBehindLatest":5,"#, "", " ", &nested, &longer]);
    let records: Vec<_> = (0..rng.usize(..6)).map(|_| any_record(rng)).collect();
    let records = records.join(usually(rng, &[",", ", ", "", ",,", ",null,"]));
    let tail = usually(rng, &[r#"],"NextShardIterator":"next"}"#, "]}", ",]}", " ]}", ""]);
    let mut reply = format!(r#"{{{head}"Records":[{records}{tail}"#).into_bytes();
    if rng.u8(..10) == 0 {
        reply.truncate(rng.usize(1..reply.len()));
    }
    reply
}

/// §distrust-one-reply. `SEEDS` tries more of them.
#[seeded::test]
async fn chunked_replies_decode_as_the_sdk_decodes_them() {
    for seed in 0..std::env::var("SEEDS").map_or(300, |seeds| seeds.parse().unwrap()) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let body = Bytes::from(any_reply(&mut rng));
        let chunk = rng.usize(20..400) + body.len() / 50;
        let reply = Canned { body: body.clone(), chunk, announced: body.len() };
        let client = client(reply);
        let theirs = client.get_records().shard_iterator("iterator").send().await.ok();
        let theirs = theirs.and_then(|output| super::page(output).ok());
        let source = KinesisSource::new(&client);
        let ours = source.records(&"orders".parse().unwrap(), "iterator", 9).await.ok();
        let [ours, theirs] =
            [ours, theirs].map(|page| page.map(|page| (page.records, page.next, page.behind_ms)));
        assert_eq!(ours, theirs, "seed {seed}: {body:?}");
    }
}
