//! `run` on a pseudo-terminal, which Python provides.

use tokio::io::AsyncWriteExt;

use super::*;
use crate::command_line::ON_TERMINAL;
use crate::processes::assert_unowned;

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
#[ignore = "needs Python: make test-all"]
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
    assert!(!kill("0", laptop.written("pid").await), "the program is an orphan");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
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
#[ignore = "needs Python: make test-all"]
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

/// Runs the tool on a terminal, which it closes once the file `close` exists. Then it creates `closed`, and exits as the
/// tool does. A signal gives a code above 128.
const CLOSE_TERMINAL: &str = "
import os, pty, select, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
is_closing = False
while not is_closing:
    # Checked first, so that all earlier output is still copied.
    is_closing = os.path.exists('close')
    if select.select([terminal], [], [], 0.02)[0]:
        os.write(2, os.read(terminal, 65536))
os.close(terminal)
open('closed', 'w').close()
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
";

fn on_closing_terminal(laptop: &Laptop, line: &str, more: &[&str]) -> Running {
    let mut command = laptop.command(&format!("{ROOT}/.venv/bin/python"));
    command
        .env("TERM", "xterm")
        .args(["-c", CLOSE_TERMINAL, TOOL])
        .args(line.split(' '))
        .args(more);
    Running::start(command)
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn closing_the_terminal_stops_a_redrive_after_its_batch() {
    let (laptop, _) = Laptop::with_records(&["a", "b"]).await;
    let give_up = format!("{DRAIN} --batch-size 1 --retries 0 --on-failure failed");
    laptop.start(&give_up, "exit 2").ends(0).await;
    let script = "cat >/dev/null; : >close; until [ -e closed ]; do sleep 0.05; done; sleep 0.3; echo done >>calls";
    let line = "redrive --from failed --apply --out-of-order --yes";
    let [_, screen] = on_closing_terminal(&laptop, line, &["--", "sh", "-c", script]).ends(1).await;
    assert_has(&screen, "Handling the first batch");
    assert_eq!(laptop.read("calls"), "done\n");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn closing_the_terminal_stops_a_put_after_its_request() {
    let laptop = Laptop::new(1).await;
    assert!(laptop.command("mkfifo").arg("input").status().unwrap().success());
    let open = std::fs::File::options().read(true).write(true).open(laptop.path("input"));
    let mut input = open.unwrap();
    std::io::Write::write_all(&mut input, b"record\n").unwrap();
    let put = on_closing_terminal(&laptop, "put orders input", &[]);
    put.prints("Put 1 record").await;
    std::fs::write(laptop.path("close"), "").unwrap();
    put.ends(1).await;
}
