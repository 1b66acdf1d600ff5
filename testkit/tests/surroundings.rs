//! Children and SDK clients do not depend on how the tests were started.

use std::path::{Path, PathBuf};

use leasehold_testkit::function::Function;
use leasehold_testkit::{World, child, wait};

/// Marks the process that is started in hostile surroundings.
const IS_INNER: &str = "SURROUNDINGS_ARE_HOSTILE";

const CLOSED_PORT: &str = "http://127.0.0.1:1";

const CALLERS_VARIABLES: [(&str, &str); 12] = [
    ("LEASEHOLD_STREAMS", "callers"),
    ("AWS_PROFILE", "callers"),
    ("RUST_LOG", "callers"),
    ("NO_COLOR", "callers"),
    ("COLUMNS", "callers"),
    ("EDITOR", "callers"),
    ("LANG", "callers"),
    ("TZ", "callers"),
    ("HOME", "/callers"),
    ("PATH", "/callers:/usr/bin:/bin"),
    ("HTTP_PROXY", CLOSED_PORT),
    ("ALL_PROXY", CLOSED_PORT),
];

/// Prints the variables, and a line for each signal that is not ignored.
const REPORT: &str =
    r#"env; for name in HUP INT QUIT; do trap "echo got $name" $name; kill -s $name $$; done"#;

/// Restarts this test as `nohup … &` in a user's shell would start it.
#[tokio::test]
async fn children_and_clients_ignore_the_callers_signals_and_variables() {
    if std::env::var_os(IS_INNER).is_some() {
        return assert_surroundings_are_owned().await;
    }
    assert_passes_after("trap '' HUP INT QUIT").await;
}

#[tokio::test]
async fn first_server_raises_the_limit_of_open_files_up_to_the_hard_one() {
    if std::env::var_os(IS_INNER).is_none() {
        return assert_passes_after("ulimit -Sn 64 && ulimit -Hn 256").await;
    }
    let open_many = || -> std::io::Result<Vec<_>> {
        (0..200).map(|_| std::fs::File::open("/dev/null")).collect()
    };
    open_many().unwrap_err();
    let _world = World::start().await;
    open_many().unwrap();
}

/// Restarts the current test with the caller's variables, in a shell that has run `setup`.
async fn assert_passes_after(setup: &str) {
    let test = std::thread::current().name().expect("a test's thread has its name").to_owned();
    let mut command = child::command("sh");
    command.args(["-c", &format!(r#"{setup} && exec "$@""#), "sh"]);
    command.arg(std::env::current_exe().unwrap()).args([&test, "--exact"]);
    command.envs(CALLERS_VARIABLES).env(IS_INNER, "1");
    let output = wait::output(command).await;
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

async fn assert_surroundings_are_owned() {
    let mut command = child::command("sh");
    command.args(["-c", REPORT]);
    let of_command = String::from_utf8(wait::output(command).await.stdout).unwrap();
    let function = Function::builder("sh").args(["-c", REPORT]).spawn().await;
    function.wait().await;
    for report in [of_command, function.stdout()] {
        assert!(report.ends_with("got HUP\ngot INT\ngot QUIT\n"), "{report}");
        for (name, value) in CALLERS_VARIABLES {
            assert!(!report.contains(&format!("{name}={value}")), "{name} is inherited: {report}");
        }
    }

    // A logout hangs up on the job's whole group. The job and its children survive that, as `nohup` promises.
    let sleeper = Function::builder("sleep").args(["600"]).spawn().await;
    let group = nix::unistd::getpgid(Some(nix::unistd::Pid::from_raw(sleeper.pid() as i32)));
    assert_ne!(group.unwrap(), nix::unistd::getpgrp());
    assert!(child::kill("HUP", std::process::id()));

    let world = World::start().await;
    world.kinesis.create_stream("orders", 1).await;
    world.dynamo.create_lease_table("leases").await;
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let all = entries.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

#[test]
fn every_child_is_started_through_the_testkit() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let folders = ["tests", "testkit/src", "interop/tests"];
    let mut files: Vec<_> = folders.iter().flat_map(|name| sources(&root.join(name))).collect();
    files.retain(|path| {
        let text = std::fs::read_to_string(path).unwrap();
        let is_bare = text.contains("Command::new(") || text.contains(".env_clear()");
        is_bare && !path.ends_with("testkit/src/child.rs")
    });
    assert!(
        files.is_empty(),
        "use leasehold_testkit::child::command instead of Command::new and env_clear in {files:#?}"
    );
}
