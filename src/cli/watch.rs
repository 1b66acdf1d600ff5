//! `status`, once or again and again: when to ask, and how a frame reaches the screen.

use std::io::{IsTerminal, Write, stdin, stdout};
use std::time::Duration;

use console::{Key, Term, style, truncate_str};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::args::StatusArguments;
use super::session::Session;
use super::status::{Screen, render};
use super::text::{printable, printable_json, progress};
use crate::operator::status::StreamStatus;
use crate::operator::survey::Survey;
use crate::operator::{Exit, ToolError};

/// Kinesis is asked only this often: the runs share the account's limit for `DescribeStreamSummary`.
const LISTING: Duration = Duration::from_secs(10);

pub(super) async fn status(
    session: &Session,
    arguments: &StatusArguments,
) -> Result<(), ToolError> {
    let surveys = look(session, &[]).await?;
    let terminal = Term::stdout();
    let redraws = arguments.watch && !arguments.json && terminal.is_term();
    if redraws {
        terminal.clear_screen()?;
    }
    let reads_keys = redraws && stdin().is_terminal();
    let quit = if reads_keys { quit_on_key() } else { CancellationToken::new() };
    let frames = show(session, arguments, surveys, (redraws, reads_keys));
    quit.run_until_cancelled(frames).await.unwrap_or(Ok(()))
}

/// Cancels the token when `q` is pressed. The terminal is in raw mode while the thread waits for a key, and is restored
/// before `q` or Ctrl-C take effect.
fn quit_on_key() -> CancellationToken {
    let quit = CancellationToken::new();
    let pressed = quit.clone();
    std::thread::spawn(move || {
        let terminal = Term::stdout();
        while let Ok(key) = terminal.read_key() {
            if matches!(key, Key::Char('q' | 'Q')) {
                return pressed.cancel();
            }
        }
    });
    quit
}

/// While keys are read, no error of a service ends this: that would leave the terminal in raw mode.
async fn show(
    session: &Session,
    arguments: &StatusArguments,
    mut surveys: Vec<Survey>,
    (redraws, reads_keys): (bool, bool),
) -> Result<(), ToolError> {
    let (terminal, mut listed) = (Term::stdout(), Instant::now());
    let mut trouble: Option<ToolError> = None;
    loop {
        let streams = session.operators.iter().zip(&surveys);
        let streams: Vec<_> = streams.map(|(operator, survey)| operator.status(survey)).collect();
        match trouble.take() {
            trouble if redraws => redraw(&terminal, &streams, arguments.all, trouble)?,
            Some(error) => progress(format!("leasehold: {error}")),
            None => print(&terminal, &streams, arguments)?,
        }
        if !arguments.watch {
            return Ok(());
        }
        sleep(arguments.interval).await;
        let lists = listed.elapsed() >= LISTING;
        match look(session, if lists { &[] } else { &surveys }).await {
            Ok(fresh) if lists => (surveys, listed) = (fresh, Instant::now()),
            Ok(fresh) => surveys = fresh,
            Err(error) if error.is_transient || reads_keys => trouble = Some(error),
            Err(error) => return Err(error),
        }
    }
}

/// Surveys all streams, by the listings of `earlier` surveys if there are any.
async fn look(session: &Session, earlier: &[Survey]) -> Result<Vec<Survey>, ToolError> {
    let mut surveys = Vec::new();
    for (index, operator) in session.operators.iter().enumerate() {
        surveys.push(match earlier.get(index) {
            Some(survey) => operator.refresh(survey).await?,
            None => operator.survey().await?,
        });
    }
    Ok(surveys)
}

fn print(
    terminal: &Term,
    streams: &[StreamStatus],
    arguments: &StatusArguments,
) -> Result<(), ToolError> {
    let columns = terminal.size_checked().map_or(usize::MAX, |(_, columns)| columns.into());
    let screen = Screen { columns, lines: usize::MAX, all: arguments.all };
    let gap = if arguments.watch || streams.len() > 1 { "\n" } else { "" };
    for stream in streams {
        let text = match arguments.json {
            true => serde_json::to_string(stream)
                .map(|json| printable_json(&json))
                .map_err(|error| ToolError::new(Exit::Failed, error.to_string()))?,
            false => render(stream, screen).join("\n") + gap,
        };
        writeln!(stdout(), "{text}")?;
    }
    Ok(())
}

/// Draws over the last frame in one write, without flicker.
fn redraw(
    terminal: &Term,
    streams: &[StreamStatus],
    all: bool,
    trouble: Option<ToolError>,
) -> Result<(), ToolError> {
    let (rows, columns) = terminal.size();
    let (rows, columns) = (usize::from(rows).saturating_sub(1), usize::from(columns));
    let stale = trouble
        .map(|error| style(printable(&format!("NOT CURRENT: {error}"))).red().bold().to_string());
    let mut lines: Vec<_> = stale.into_iter().collect();
    for (index, stream) in streams.iter().enumerate() {
        lines.extend((index > 0).then(String::new));
        let share = rows.saturating_sub(lines.len()) / (streams.len() - index);
        lines.extend(render(stream, Screen { columns, lines: share, all }));
    }
    let frame = Term::buffered_stdout();
    frame.move_cursor_to(0, 0)?;
    for line in lines.iter().take(rows) {
        frame.clear_line()?;
        frame.write_line(&truncate_str(line, columns, "…"))?;
    }
    frame.clear_to_end_of_screen()?;
    Ok(frame.flush()?)
}
