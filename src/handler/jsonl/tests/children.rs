//! Writers in child processes that are killed or run out of space.
//!
//! The ignored tests are those child processes.

use std::process::{Child, Command, Stdio};

use super::*;

const PATH: &str = "LEASEHOLD_TEST_JSONL";

/// A process that runs one of the tests here.
fn test(name: &str, path: &Path) -> Command {
    let mut command = Command::new("sh");
    // A write beyond the size limit fails, as on a full disk.
    command.args(["-c", "trap '' XFSZ; ulimit -f \"$LIMIT\"; exec \"$0\" \"$@\""]);
    command.arg(std::env::current_exe().unwrap());
    let name = format!("handler::jsonl::tests::children::{name}");
    command.args([&name, "--exact", "--ignored", "--nocapture", "--test-threads=1"]);
    command.env_clear().env(PATH, path).env("LIMIT", "unlimited");
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn path() -> PathBuf {
    std::env::var_os(PATH).expect("only as a process of another test").into()
}

#[tokio::test]
#[ignore = "a process of another test"]
async fn writes_to_standard_output() {
    let records: Vec<_> = (1..=110).map(plain).collect();
    let batch = batch(records);
    let result = Jsonl::new(JsonlOutput::Stdout).handle(batch.clone()).await;
    let report = format!("{} {}", batch.done(), result.is_err());
    std::fs::write(path(), report).unwrap();
}

/// §out-before-done: buffered output would be lost with the process.
#[test]
fn records_that_stdout_rejected_are_not_done() {
    let scratch = Scratch::new();
    let out = scratch.file();
    let report = scratch.0.join("report");
    let mut command = test("writes_to_standard_output", &report);
    command.env("LIMIT", "16").stdout(std::fs::File::create(&out).unwrap());
    let mut child = KillOnDrop(command.spawn().unwrap());
    let began = Instant::now();
    while child.0.try_wait().unwrap().is_none() {
        assert!(began.elapsed() < TIMEOUT, "the writer does not end");
        std::thread::sleep(Duration::from_millis(10));
    }
    let text = std::fs::read_to_string(&out).unwrap();
    // The test harness prints the test's name before the first record.
    let is_whole = |line: &&str| {
        let line = line.find('{').map(|start| serde_json::from_str::<Value>(&line[start..]));
        line.is_some_and(|line| line.is_ok())
    };
    let whole = text.lines().filter(is_whole).count();
    assert!(whole > 0 && whole < 110, "{text}");
    let report = std::fs::read_to_string(&report).unwrap();
    assert_eq!(report, format!("{whole} true"));
}

#[tokio::test]
#[ignore = "a process of another test"]
async fn writes_large_lines_for_ever() {
    let jsonl = open(&path());
    let mut large = plain(1);
    large.data = vec![7; 1_500_000].into();
    loop {
        assert_eq!(
            jsonl.handle(batch([large.clone(), large.clone()])).await.unwrap(),
            Handled::All
        );
    }
}

#[tokio::test]
async fn a_writer_that_is_killed_tears_no_line_but_its_own() {
    let scratch = Scratch::new();
    let path = scratch.file();
    let jsonl = open(&path);
    let size = || std::fs::metadata(&path).unwrap().len();
    for number in 1..=10 {
        assert_eq!(jsonl.handle(batch([plain(number)])).await.unwrap(), Handled::All);
        let before = size();
        let child = test("writes_large_lines_for_ever", &path).spawn();
        let mut child = KillOnDrop(child.unwrap());
        let began = Instant::now();
        while size() < before + number * 700_000 {
            assert!(began.elapsed() < TIMEOUT, "the file stays at {} bytes", size());
            assert!(child.0.try_wait().unwrap().is_none(), "it ended by itself");
            tokio::task::yield_now().await;
        }
        drop(child);
    }
    assert_eq!(jsonl.handle(batch([plain(11)])).await.unwrap(), Handled::All);
    let text = std::fs::read_to_string(&path).unwrap();
    let small = text.lines().filter(|line| line.len() < 1_000);
    let mine: Vec<_> = small
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .map(|line| line["sequence"].as_str().unwrap().to_owned())
        .collect();
    let expected: Vec<_> = (1..=11).map(|number| number.to_string()).collect();
    assert_eq!(mine, expected);
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
