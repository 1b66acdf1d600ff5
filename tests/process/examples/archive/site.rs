//! A stream, a bucket in moto behind a fault proxy, and the records that the bucket must end up with.

use std::path::{Path, PathBuf};
use std::process::Command;

use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::moto::{ACCOUNT, Moto};
use leasehold_testkit::proxy::FaultProxy;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::{until, within};
use leasehold_testkit::{World, child, terminal, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::examples::ROOT;
use crate::moto_destinations::{self, aws};
use crate::processes::{
    LONG_MARGIN, STREAM, TABLE, WHOLE_BATCHES, example_binary, holders, now_ms, secs, world,
};

/// Makes the correction that the page asks for.
const EDITOR: &str = "sed -i.old -e s/oops//";

pub struct Site {
    pub world: World,
    pub s3_proxy: FaultProxy,
    pub s3: aws_sdk_s3::Client,
    pub bucket: String,
    /// The ARN of the destination for invalid records.
    pub on_failure: String,
    /// The length of the windows, in seconds.
    pub window: u64,
    /// The reader's and the tool's `LEASEHOLD_TRANSACTION_TABLES`.
    pub transaction_tables: &'static str,
    /// The lines have the ids from 0 up to this number.
    records: u64,
    folder: TempDir,
}

/// Prints the id of each line. `zlib.decompress` stops after the first member of a gzip file.
const READ_FIRST_MEMBERS: &str = "
import glob, json, zlib
for path in glob.glob('data/*/*/*.json.gz'):
    for line in zlib.decompress(open(path, 'rb').read(), 31).splitlines():
        print(json.loads(line)['id'])
";

pub fn example(name: &str) -> String {
    example_binary(name).display().to_string()
}

/// make installs it, and puts it on the `PATH`.
pub fn duckdb() -> PathBuf {
    which::which("duckdb").expect("this test needs DuckDB: run it with `make only`")
}

/// One run, which ends when it has caught up. Returns its summary.
pub async fn run(reader: &Function) -> Value {
    let outcome = within("the run", reader.invoke(Invocation::default().within(secs(600)))).await;
    outcome.unwrap_or_else(|error| panic!("{error}\n{}", reader.output()))
}

impl Site {
    pub async fn open(name: &str) -> Self {
        let bucket = format!("archive-{name}");
        Self {
            world: world(1).await,
            s3_proxy: FaultProxy::start(Moto::shared().url()).await,
            s3: aws_sdk_s3::Client::new(&aws()),
            on_failure: moto_destinations::bucket(&bucket).await.arn,
            bucket,
            window: 900,
            transaction_tables: "",
            records: 0,
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Puts records of several lines each, with so many random characters.
    pub async fn put(&mut self, count: u64, characters: usize) {
        for _ in 0..count {
            let mut random = fastrand::Rng::with_seed(self.records);
            let text = String::from_iter((0..characters).map(|_| random.alphanumeric()));
            self.put_next(format!("{:#}", json!({ "id": self.records, "text": text }))).await;
        }
    }

    /// Puts a record that is JSON only after [`EDITOR`] has corrected it.
    pub async fn put_invalid(&mut self) {
        self.put_next(format!("oops{}", json!({ "id": self.records }))).await;
    }

    async fn put_next(&mut self, data: String) {
        self.put_with_ids(data, 1).await;
    }

    /// Puts a record that has the next so many ids.
    pub async fn put_with_ids(&mut self, data: impl Into<Vec<u8>>, ids: u64) {
        let request = self.world.kinesis.client().put_record().stream_name(STREAM);
        let request = request.partition_key(self.records.to_string());
        request.data(data.into().into()).send().await.unwrap();
        self.records += ids;
    }

    /// Splits every open shard, which ends its window without the wait for late records.
    pub async fn split(&self) {
        for shard in self.world.kinesis.shards(STREAM).await {
            if shard.sequence_number_range().unwrap().ending_sequence_number().is_none() {
                self.world.kinesis.split(STREAM, shard.shard_id()).await;
            }
        }
    }

    /// Waits until the next records will be in one window, unless they take ten seconds.
    pub async fn until_a_window_has_time(&self) {
        let length = self.window as i64 * 1000;
        until("a window with time", async || now_ms() % length < length - 10_000).await;
    }

    pub async fn until_leases_expire(&self) {
        until("expired leases", async || holders(&self.world.dynamo.rows(TABLE).await).is_empty())
            .await;
    }

    fn variables(&self) -> Vec<(String, String)> {
        let settings = [
            ("ARCHIVE_BUCKET", &*self.bucket),
            ("AWS_ENDPOINT_URL", Moto::shared().url()),
            ("AWS_ENDPOINT_URL_S3", &self.s3_proxy.url()),
            ("LEASEHOLD_ON_FAILURE", &self.on_failure),
            ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", &self.window.to_string()),
            ("LEASEHOLD_TRANSACTION_TABLES", self.transaction_tables),
            ("LEASEHOLD_START_AT", "trim_horizon"),
            ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
            LONG_MARGIN,
            WHOLE_BATCHES,
        ];
        let mut variables = self.world.env(STREAM, TABLE);
        // The tool needs only `AWS_REGION`, so `delete_from.py` must need no more.
        variables.retain(|(name, _)| name != "AWS_DEFAULT_REGION");
        variables.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        if self.on_failure.starts_with("arn:aws:s3:") {
            variables.push(("LEASEHOLD_ON_FAILURE_BUCKET_OWNER".to_owned(), ACCOUNT.to_owned()));
        }
        variables
    }

    pub fn reader(&self) -> Builder {
        self.reader_of(example("archive"))
    }

    pub fn reader_of(&self, program: impl AsRef<Path>) -> Builder {
        Function::builder(program.as_ref()).envs(self.variables())
    }

    /// Types a command into a terminal, asserts that it exits with `code`, and returns what it printed.
    async fn expect(&self, command: Command, agrees: fn(&str) -> bool, code: i32) -> String {
        let typed = terminal::run(self.at_site(command), agrees).await;
        assert_eq!(typed.code, Some(code), "{typed:#?}");
        typed.stdout + &typed.screen
    }

    fn at_site(&self, mut command: Command) -> Command {
        command.envs(self.variables()).current_dir(&self.folder);
        command
    }

    pub async fn tool(&self, arguments: &[&str]) -> String {
        self.tool_exits(arguments, 0).await
    }

    pub async fn tool_exits(&self, arguments: &[&str], code: i32) -> String {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
        command.args(arguments).env("VISUAL", EDITOR);
        self.expect(command, terminal::agree, code).await
    }

    /// Corrects and redrives the records of an exported file. That includes those which an earlier redrive has marked,
    /// because a repeat must not harm the archive.
    pub async fn redrive(&self, file: &str, batch_size: &str) {
        let options = ["redrive", "--from", file, "--batch-size", batch_size, "--edit", "--apply"];
        self.tool(
            &[
                &options[..],
                &[
                    "--out-of-order",
                    "--unconfirmed",
                    "apply",
                    "--runtime",
                    "--",
                    &example("archive"),
                ],
            ]
            .concat(),
        )
        .await;
    }

    pub async fn delete_from(&self, start: &str, code: i32) -> String {
        self.expect(self.deletion(start), terminal::agree, code).await
    }

    /// Like [`Self::delete_from`], but any question gets no.
    pub async fn delete_declining(&self, start: &str, code: i32) -> String {
        self.expect(self.deletion(start), terminal::decline, code).await
    }

    /// Like [`Self::delete_from`], but without a terminal.
    pub async fn delete_in_a_script(&self, start: &str, options: &[&str], code: i32) -> String {
        let mut command = self.at_site(self.deletion(start));
        command.args(options);
        let output = wait::output(command).await;
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn deletion(&self, start: &str) -> Command {
        let mut command = child::command(format!("{ROOT}/.venv/bin/python"));
        command.arg(format!("{ROOT}/examples/archive/delete_from.py"));
        command.args([start, "--bucket", &self.bucket, "--stream", STREAM]);
        command.args(["--window", &self.window.to_string()]);
        command
    }

    pub async fn objects(&self, prefix: &str) -> Vec<aws_sdk_s3::types::Object> {
        let listing = self.s3.list_objects_v2().bucket(&self.bucket).prefix(prefix).send().await;
        listing.unwrap().contents.unwrap_or_default()
    }

    pub async fn keys(&self, prefix: &str) -> Vec<String> {
        self.objects(prefix).await.into_iter().map(|object| object.key.unwrap()).collect()
    }

    /// The ids that `command` prints in a copy of the archive, in ascending order.
    async fn ids_found_by(&self, mut command: Command) -> Vec<u64> {
        let copy = tempfile::tempdir().unwrap();
        for key in self.keys("data/").await {
            let object = self.s3.get_object().bucket(&self.bucket).key(&key).send().await.unwrap();
            let path = copy.path().join(key);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, object.body.collect().await.unwrap().to_vec()).unwrap();
        }

        command.env("HOME", copy.path()).current_dir(&copy);
        let output = wait::output(command).await;
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let printed = String::from_utf8(output.stdout).unwrap();
        let mut ids: Vec<u64> = printed.lines().map(|id| id.parse().unwrap()).collect();
        ids.sort_unstable();
        ids
    }

    /// The ids that DuckDB finds.
    pub async fn archived(&self) -> Vec<u64> {
        let query = "SELECT id FROM read_ndjson('data/*/*/*.json.gz') WHERE hour IS NOT NULL";
        let mut command = child::command(duckdb());
        command.args(["-csv", "-noheader", "-c", query]);
        self.ids_found_by(command).await
    }

    pub async fn assert_exact(&self) {
        let expected = Vec::from_iter(0..self.records);
        assert_eq!(self.archived().await, expected, "the archive must have each record once");

        let mut python = child::command(format!("{ROOT}/.venv/bin/python"));
        python.args(["-c", READ_FIRST_MEMBERS]);
        assert_eq!(self.ids_found_by(python).await, expected, "each object must be one member");
    }
}
