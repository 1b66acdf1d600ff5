//! The calls to S3.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::{StreamExt, stream};
use leasehold::sdk::config::SdkConfig;
use leasehold::sdk::s3::config::timeout::TimeoutConfig;
use leasehold::sdk::s3::error::{ProvideErrorMetadata, SdkError};
use leasehold::sdk::s3::types::{ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart};
use leasehold::sdk::s3::{Client, config};
use leasehold::time::Timestamp;
use leasehold::{Bytes, HandlerError, ResultExt};
use tokio::sync::Semaphore;

use super::gzip::Joiner;

/// S3's least size for each chunk of a multipart upload but the last. S3 calls these parts too.
const CHUNK_BYTES: usize = 5 << 20;

/// All shards' windows end together, and each join holds a chunk in memory. The wait for a turn counts towards
/// `TargetTimeoutMs`.
const CONCURRENT_JOINS: usize = 4;

/// A join makes one concurrent read per 100 parts, and at most 8. Scattered invalid records leave thousands of small
/// parts, which would take too long one at a time. Full parts are few, and would only take memory.
const PARTS_PER_READ: usize = 100;
const MOST_READS: usize = 8;

/// With its retries, a request ends well before `TargetTimeoutMs`. A call that is dropped then would use an attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct Bucket {
    client: Client,
    name: Arc<str>,
    joins: Arc<Semaphore>,
}

/// An object to be written.
pub struct Object {
    pub key: String,
    /// The end of its window, if it has one. The key has only the start, and `delete_from.py` needs both.
    pub window_end: Option<Timestamp>,
}

impl Object {
    pub fn new(key: String) -> Self {
        Self { key, window_end: None }
    }

    fn metadata(&self) -> Option<HashMap<String, String>> {
        self.window_end.map(|end| [("window-end".to_owned(), end.to_string())].into())
    }
}

pub enum Joined {
    Whole,
    /// The part with this key does not exist, so no object was written.
    Missing(String),
}

impl Bucket {
    pub fn new(aws: &SdkConfig, name: &str) -> Self {
        let timeouts = TimeoutConfig::builder().operation_timeout(REQUEST_TIMEOUT).build();
        let config = config::Builder::from(aws).timeout_config(timeouts).build();
        let joins = Arc::new(Semaphore::new(CONCURRENT_JOINS));
        Self { client: Client::from_conf(config), name: name.into(), joins }
    }

    pub async fn put(&self, object: &Object, body: Vec<u8>) -> anyhow::Result<()> {
        let request = self.client.put_object().bucket(&*self.name).key(&object.key);
        let request = request.set_metadata(object.metadata()).body(body.into());
        // TLS and a signed checksum protect the body. Hashing it for the signature can double a join's time.
        let reply = request.customize().disable_payload_signing().send().await;
        reply.map_err(failure).with_context(|| format!("writing to {}", self.name))?;
        Ok(())
    }

    /// Joins `parts` into `object`, which appears whole or not at all. The bucket's lifecycle rule removes an
    /// unfinished upload.
    pub async fn join(&self, parts: &[String], object: &Object) -> anyhow::Result<Joined> {
        let _turn = self.joins.acquire().await?;
        let mut upload = None;
        let mut joiner = Joiner::default();
        let mut chunk = Vec::new();
        let reads = stream::iter(0..parts.len()).map(|index| self.get(&parts[index]));
        let mut reads = reads.buffered(parts.len().div_ceil(PARTS_PER_READ).clamp(1, MOST_READS));
        for part in parts {
            // A full chunk waits for this next part, so that the last chunk is never empty.
            if chunk.len() >= CHUNK_BYTES {
                let upload = match &mut upload {
                    Some(upload) => upload,
                    None => upload.insert(Upload::start(self, object).await?),
                };
                upload.add(std::mem::take(&mut chunk)).await?;
            }
            let Some(bytes) = reads.next().await.transpose()?.flatten() else {
                return Ok(Joined::Missing(part.clone()));
            };
            joiner.append(&bytes, &mut chunk);
        }
        joiner.finish(&mut chunk);

        match upload {
            Some(upload) => upload.finish(chunk).await?,
            None => self.put(object, chunk).await?,
        }
        Ok(Joined::Whole)
    }

    /// Returns `None` if there is no such object. S3 says so only to a role that has `s3:ListBucket`.
    async fn get(&self, key: &str) -> anyhow::Result<Option<Bytes>> {
        let reply = match self.client.get_object().bucket(&*self.name).key(key).send().await {
            Err(error) if error.code() == Some("NoSuchKey") => return Ok(None),
            reply => reply.map_err(failure).with_context(|| format!("reading {key}"))?,
        };
        let body = reply.body.collect().await.or_unavailable();
        Ok(Some(body.with_context(|| format!("reading {key}"))?.into_bytes()))
    }
}

/// A multipart upload.
struct Upload<'a> {
    bucket: &'a Bucket,
    key: &'a str,
    id: String,
    chunks: Vec<CompletedPart>,
}

impl<'a> Upload<'a> {
    async fn start(bucket: &'a Bucket, object: &'a Object) -> anyhow::Result<Self> {
        let key = &object.key;
        let request = bucket.client.create_multipart_upload().bucket(&*bucket.name).key(key);
        let request = request.set_metadata(object.metadata());
        // The SDK sends this checksum with each chunk, and S3 expects an upload to declare it.
        let reply = request.checksum_algorithm(ChecksumAlgorithm::Crc32).send().await;
        let reply = reply.map_err(failure).context("starting an upload")?;
        let id = reply.upload_id.context("S3 gave the upload no id")?;
        Ok(Self { bucket, key, id, chunks: Vec::new() })
    }

    async fn add(&mut self, chunk: Vec<u8>) -> anyhow::Result<()> {
        let number = i32::try_from(self.chunks.len() + 1)?;
        let request = self.bucket.client.upload_part().bucket(&*self.bucket.name).key(self.key);
        let request = request.upload_id(&self.id).part_number(number).body(chunk.into());
        let request = request.checksum_algorithm(ChecksumAlgorithm::Crc32);
        let reply = request.customize().disable_payload_signing().send().await;
        let reply = reply.map_err(failure).context("uploading a chunk")?;

        let uploaded = CompletedPart::builder().part_number(number).set_e_tag(reply.e_tag);
        self.chunks.push(uploaded.set_checksum_crc32(reply.checksum_crc32).build());
        Ok(())
    }

    async fn finish(mut self, last_chunk: Vec<u8>) -> anyhow::Result<()> {
        self.add(last_chunk).await?;
        let chunks = CompletedMultipartUpload::builder().set_parts(Some(self.chunks)).build();
        let request = self.bucket.client.complete_multipart_upload().bucket(&*self.bucket.name);
        let request = request.key(self.key).upload_id(self.id).multipart_upload(chunks);
        request.send().await.map_err(failure).context("completing an upload")?;
        Ok(())
    }
}

/// No error of S3 is a record's fault, not even a denial, so none uses an attempt.
fn failure<E>(error: SdkError<E, config::http::HttpResponse>) -> anyhow::Error
where
    E: Error + ProvideErrorMetadata + Send + Sync + 'static,
{
    let is_throttled = error.raw_response().is_some_and(|reply| reply.status().as_u16() == 503);
    let text = match error.code() {
        Some(code) => format!("S3 answered {code}: {}", error.message().unwrap_or_default()),
        None => format!("{:#}", anyhow::Error::new(error)),
    };
    let error =
        if is_throttled { HandlerError::throttled(text) } else { HandlerError::unavailable(text) };
    error.into_error().into()
}
