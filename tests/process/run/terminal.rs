//! `run` on a pseudo-terminal, which Python provides.

use tokio::io::AsyncWriteExt;

use super::*;
use crate::processes::assert_unowned;

const ON_TERMINAL: &str =
    "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

const PROMPT: &str =
    r#"cat >/dev/null; printf 'Name? ' >&2; read -r name </dev/tty; echo "hello $name""#;

pub(super) fn on_terminal(laptop: &Laptop, line: &str, program: &[&str]) -> Running {
    let mut command = laptop.command(&format!("{ROOT}/.venv/bin/python"));
    command
        .args(["-c", ON_TERMINAL, TOOL])
        .args(line.split(' '))
        .arg("--")
        .args(program)
        .stdin(Stdio::piped());
    Running::start(command)
}

async fn type_in(terminal: &mut Running, keys: &str) {
    terminal.child.stdin.as_mut().unwrap().write_all(keys.as_bytes()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Python: make test"]
async fn a_terminal_shows_output_live_and_closing_it_ends_the_run() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let script = r#"cat >/dev/null; echo $$ > pid; printf 'working\033[2J'; until [ -e go ]; do sleep 0.05; done"#;
    let mut terminal = on_terminal(&laptop, FOLLOW, &["sh", "-c", script]);
    terminal.prints(r"working\u{1b}[2J").await;
    terminal.child.kill().await.unwrap();
    std::fs::write(laptop.path("go"), "").unwrap();
    let is_released = async || {
        laptop.world.dynamo.rows(TABLE).await.values().all(|row| !row.contains_key("lease_owner"))
    };
    until("the release", is_released).await;
    assert!(!kill("0", &laptop.written("pid").await), "the program is an orphan");
}

#[tokio::test]
#[ignore = "needs Python: make test"]
async fn a_prompt_is_explained_and_works_with_debug() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.set(NO_RETRIES);
    let mut terminal = on_terminal(&laptop, DRAIN, &["sh", "-c", PROMPT]);
    terminal.prints("is waiting for the terminal").await;
    type_in(&mut terminal, "\x03").await;
    assert_last_line(&terminal.ends(1).await[0], "0 records handled, 0 given up");
    assert_unowned(&laptop.world).await;

    let mut terminal = on_terminal(&laptop, &format!("{DRAIN} --debug"), &["sh", "-c", PROMPT]);
    terminal.prints("Name? ").await;
    type_in(&mut terminal, "Ada\n").await;
    assert_has(&terminal.ends(0).await[0], "hello Ada");
}

#[tokio::test]
#[ignore = "needs Python: make test"]
async fn pdb_stops_in_a_handler_with_debug() {
    let (mut laptop, _) = Laptop::with_records(&["a", "b"]).await;
    laptop.set(NO_RETRIES.into_iter().chain([("LEASEHOLD_TARGET_TIMEOUT_MS", "1")]));
    std::fs::write(
        laptop.path("app.py"),
        "def handler(event, context):\n    breakpoint()\n    return None\n",
    )
    .unwrap();
    let (python, bootstrap) =
        (format!("{ROOT}/.venv/bin/python"), format!("{ROOT}/examples/bootstrap/bootstrap.py"));
    let mut terminal = on_terminal(
        &laptop,
        &format!("{DRAIN} --runtime --debug"),
        &[&python, &bootstrap, "app.handler"],
    );
    terminal.prints("(Pdb)").await;
    type_in(&mut terminal, "p len(event['Records']) * 1111\ncontinue\n").await;
    let [screen, _] = terminal.ends(0).await;
    assert_has(&screen, "2222");
    assert_last_line(&screen, "2 records handled, 0 given up");
}
