//! §undecided-fails: `skip` and `redrive` with a record that the filter cannot read.

use std::sync::{Arc, Mutex};

use leasehold_testkit::target::Reply;

use super::fixture::{ANY_CODE, Fixture, scripted, wraps_fixture};
use super::*;
use crate::processes::put;

const FILTER: &str = "LEASEHOLD_FILTER";
const ON_DATA: &str = r#"{"data":{"n":[1]}}"#;
const NAN: &str = r#"{"n":1,"x":NaN}"#;

/// A stream with one record that no pattern on `data` can read, and a file for its failure.
struct Site {
    fixture: Fixture,
    delivered: Arc<Mutex<Vec<String>>>,
}

wraps_fixture!(Site);

impl Site {
    async fn start() -> Self {
        let delivered = Arc::new(Mutex::new(Vec::new()));
        let noted = delivered.clone();
        let handler = move |event: Value| {
            let event: leasehold::aws_lambda_events::kinesis::KinesisEvent =
                serde_json::from_value(event).unwrap();
            let payloads =
                event.records.into_iter().map(|it| String::from_utf8(it.kinesis.data.0).unwrap());
            noted.lock().unwrap().extend(payloads);
            Reply::ok(Value::Null)
        };
        let mut fixture = Fixture::with_handler(1, handler).await;
        // Each command names its own handler and start.
        fixture.unset("LEASEHOLD_HANDLER");
        fixture.unset("LEASEHOLD_START_AT");
        put(&fixture.world, NAN.as_bytes()).await;
        Self { fixture, delivered }
    }

    fn file(&self) -> String {
        self.path("failed.jsonl").display().to_string()
    }

    fn filtering(&self, pattern: &str) -> Tool {
        self.tool.clone().with(FILTER, pattern)
    }

    /// Has a run with this filter give the record up. Its handler always fails.
    async fn give_up(&self, pattern: &str) {
        let run =
            format!("run --since 1h --no-follow --retries 0 --on-failure {} -- false", self.file());
        self.filtering(pattern).ok(&run).await;
    }

    /// The exit code and the messages of a redrive, which writes its files to the site's folder.
    async fn redrive(&self, tool: &Tool, options: &str) -> (i32, String) {
        let line = format!(
            "redrive --from {} --handler lambda:totals --apply --yes --out-of-order {options}",
            self.file()
        );
        let mut command = tool.command(line.trim());
        command.current_dir(self.folder());
        let finished = scripted(command, ANY_CODE).await;
        (finished.code.unwrap(), finished.stderr)
    }

    fn delivered(&self) -> Vec<String> {
        std::mem::take(&mut self.delivered.lock().unwrap())
    }
}

/// §redrive-not-overtaken
#[tokio::test]
async fn skip_that_ends_on_an_excluded_record_is_redriven_without_a_stop() {
    let mut site = Site::start().await;
    site.scripted("run --since 1h --no-follow -- true", 0).await;
    for payload in [r#"{"n":1}"#, r#"{"n":2}"#, r#"{"n":1,"last":true}"#] {
        put(&site.world, payload.as_bytes()).await;
    }
    site.set(FILTER, ON_DATA);
    let mut run = tokio::process::Command::from(site.command("run -- false"));
    run.env("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "false");
    let mut run =
        run.stderr(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let is_blocked = async || {
        tokio::time::sleep(STATUS_PAUSE).await;
        site.scripted("status", 0).await.stdout.contains("BLOCKED")
    };
    wait::until("a blocked shard", is_blocked).await;
    assert!(child::kill("TERM", run.id().unwrap()));
    within("the end of the run", run.wait()).await.unwrap();

    let notices =
        site.scripted(&format!("skip 0 --records 2 --output {}", site.file()), 0).await.stderr;
    assert!(notices.contains("the first of 3 blocking records"), "{notices}");
    let parking = site.tool.clone().with("LEASEHOLD_PARK_FAILING_KEYS", true);
    let parking = parking.with("LEASEHOLD_ON_FAILURE", "arn:aws:sqs:us-east-1:123456789012:failed");
    parking.ok("pause").await;
    parking.ok(&format!("redrive --from {} --handler lambda:totals --apply", site.file())).await;
    parking.ok("resume").await;
    assert_eq!(site.delivered(), [r#"{"n":1}"#]);
    assert_eq!(handled(&site.world).await.len(), 2, "the reader gets the excluded record again");
}

#[tokio::test]
async fn skipped_record_is_redriven_only_once_the_filter_is_gone() {
    let site = Site::start().await;
    let mut run =
        tokio::process::Command::from(site.filtering(ON_DATA).command("run --since 1h -- cat"));
    let mut run =
        run.stderr(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let is_blocked = async || {
        tokio::time::sleep(STATUS_PAUSE).await;
        site.scripted("status", 0).await.stdout.contains("BLOCKED")
    };
    wait::until("a blocked shard", is_blocked).await;
    assert!(child::kill("TERM", run.id().unwrap()));
    within("the end of the run", run.wait()).await.unwrap();
    site.filtering(ON_DATA).ok(&format!("skip 0 --output {}", site.file())).await;

    for (tool, part) in
        [(&site.filtering(ON_DATA), "remove Filter"), (&site.tool, "set LEASEHOLD_FILTER")]
    {
        let (code, messages) = site.redrive(tool, "").await;
        assert!(code != 0 && messages.contains(part), "{messages}");
    }
    assert_eq!(site.delivered(), [""; 0]);
    assert_eq!(site.redrive(&site.filtering(""), "").await.0, 0);
    assert_eq!(site.delivered(), [NAN]);
}

#[tokio::test]
async fn corrected_record_gets_the_filters_verdict() {
    let site = Site::start().await;
    site.give_up(ON_DATA).await;
    let editing = |tool: Tool, script: &str| {
        tool.with("PATH", "/usr/bin:/bin").with("VISUAL", format!("sed -i.old {script}"))
    };

    let (code, messages) = site.redrive(&editing(site.tool.clone(), "-e s/NaN/0/"), "--edit").await;
    assert!(code == 5 && messages.contains("set LEASEHOLD_FILTER"), "{messages}");
    for (script, expected) in
        [("-e s/NaN/0/ -e s/:1,/:2,/", &[][..]), ("-e s/NaN/0/", &[r#"{"n":1,"x":0}"#])]
    {
        let (code, messages) = site
            .redrive(&editing(site.filtering(ON_DATA), script), "--edit --unconfirmed apply")
            .await;
        assert_eq!(code, 0, "{messages}");
        assert_eq!(site.delivered(), expected, "{messages}");
    }
}

#[tokio::test]
async fn redrive_delivers_what_an_earlier_filter_kept() {
    let site = Site::start().await;
    site.give_up(r#"{"partitionKey":[{"exists":true}]}"#).await;
    for filter in [ON_DATA, r#"{"partitionKey":["other"]}"#] {
        let (code, messages) = site.redrive(&site.filtering(filter), "--unconfirmed apply").await;
        assert_eq!((code, site.delivered()), (0, vec![NAN.to_owned()]), "{messages}");
    }
}

/// The function's variables show no filter, but the stream's row does.
#[tokio::test]
async fn redrive_keeps_the_record_if_a_rust_handler_may_filter_in_its_code() {
    let site = Site::start().await;
    site.give_up(ON_DATA).await;
    let variables = serde_json::json!({ "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE });
    let configuration = serde_json::json!({ "Environment": { "Variables": variables } });
    let lambda =
        axum::Router::new().fallback(move || std::future::ready(configuration.to_string()));
    let tool = site.tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", serve(lambda).await);

    let line = format!(
        "--function reader redrive --from {} --apply --yes --out-of-order -- /bin/cat",
        site.file()
    );
    let mut command = tool.command(&line);
    command.current_dir(site.folder());
    let output = scripted(command, ANY_CODE).await;
    assert!(output.code != Some(0) && output.stderr.contains("set LEASEHOLD_FILTER"), "{output}");
    assert!(!output.stdout.contains("sequenceNumber"));
}

#[tokio::test]
async fn unreadable_record_that_the_filter_now_excludes_stays_until_it_is_dropped_or_wanted() {
    let site = Site::start().await;
    site.give_up(ON_DATA).await;
    let narrowed = site.filtering(r#"{"partitionKey":["other"],"data":{"n":[1]}}"#);
    let (code, messages) = site.redrive(&narrowed, "").await;
    assert_eq!((code, site.delivered()), (1, vec![]), "{messages}");
    assert!(
        messages.contains("drop it, use --edit")
            && messages.contains("deliver it, first remove Filter"),
        "{messages}"
    );

    let dropping = narrowed.with("PATH", "/usr/bin:/bin").with("VISUAL", "sed -i.old -e /NaN/d");
    let (code, messages) = site.redrive(&dropping, "--edit").await;
    assert_eq!((code, site.delivered()), (0, vec![]), "{messages}");
    assert!(messages.contains("DROPS 1 record"), "{messages}");

    // The file still has the record, which the drop has marked.
    let (code, messages) = site.redrive(&site.filtering(""), "--unconfirmed apply").await;
    assert_eq!((code, site.delivered()), (0, vec![NAN.to_owned()]), "{messages}");
}

#[tokio::test]
async fn redrive_blames_the_filter_for_an_unreadable_record() {
    let site = Site::start().await;
    site.give_up(ON_DATA).await;
    for options in ["", "--keep-going", "--keep-going --max-failures 1"] {
        let (code, messages) = site.redrive(&site.filtering(ON_DATA), options).await;
        assert!(code == 1 && messages.contains("no call was made"), "{messages}");
        let is_blamed = |words| messages.contains(words);
        assert!(
            !["handler failed", "handler is wrong", "fix the handler"].into_iter().any(is_blamed),
            "{messages}"
        );
        assert!(["filter is wrong", "fix the filter"].into_iter().any(is_blamed), "{messages}");
    }
    let (code, messages) = site.redrive(&site.filtering(""), "").await;
    assert_eq!((code, site.delivered()), (0, vec![NAN.to_owned()]), "{messages}");
}
