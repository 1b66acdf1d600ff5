//! The command line as users see it: commands grouped by task, examples, and the stream as an operand.

use std::ffi::OsString;
use std::path::Path;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::parse::shard;
use super::top::Arguments;

const STREAM_OPERAND: &str = "stream_operand";

/// The commands whose operand is a shard.
const ON_SHARD: [&str; 3] = ["inspect", "skip", "release"];

struct Entry {
    name: &'static str,
    /// Whether the stream is added as an operand. The other commands have operands of their own, or no stream.
    takes_stream: bool,
    /// Without `leasehold`.
    examples: &'static [&'static str],
}

const fn on_stream(name: &'static str, examples: &'static [&'static str]) -> Entry {
    Entry { name, takes_stream: true, examples }
}

const fn other(name: &'static str, examples: &'static [&'static str]) -> Entry {
    Entry { name, takes_stream: false, examples }
}

#[rustfmt::skip]
const GROUPS: [(&str, &[Entry]); 5] = [
    ("Try a stream", &[
        other("streams", &["streams --region eu-west-1"]),
        other("put", &["put orders --data '{\"id\":1}'", "put orders orders.jsonl --key-field customer.id"]),
        other("tail", &["tail orders", "tail orders --last 20 --no-follow", "tail dynamodb:orders --since 10m --key o-1"]),
        on_stream("run", &[
            "run orders --since 10m -- python3 print_events.py",
            "run orders --since 10m --no-follow --retries 2 --runtime -- python3 -m awslambdaric app.handler",
            "run --function orders-reader --in-memory --since 1h --runtime -- cargo run",
        ]),
    ]),
    ("Watch a reader", &[
        on_stream("status", &["status --function orders-reader --watch", "status orders --table leases --json"]),
        on_stream("check", &["check --function orders-reader", "check orders --table leases --handler lambda:orders-handler"]),
        other("timeline", &["timeline exported-logs --from '2h ago' --output runs.svg"]),
    ]),
    ("Repair what fails", &[
        other("inspect", &["inspect 3 --function orders-reader", "inspect orders 3 --table leases --records 5"]),
        other("skip", &["skip 3 --function orders-reader --dry-run", "skip 3 --function orders-reader --records 1"]),
        on_stream("redrive", &[
            "redrive --function orders-reader --records",
            "redrive --function orders-reader --apply --keep-going",
            "redrive orders --from failures.jsonl --apply -- python3 print_events.py",
        ]),
        on_stream("parked", &["parked --function orders-reader --release customer-17"]),
        other("release", &["release 3 --function orders-reader --force"]),
    ]),
    ("Move a reader", &[
        on_stream("pause", &["pause --function orders-reader --wait"]),
        on_stream("resume", &["resume --function orders-reader"]),
        on_stream("reset", &[
            "reset --function orders-reader --to '2h ago' --rewind-only",
            "reset --function orders-reader --restore before.json --apply",
        ]),
        on_stream("positions", &["positions --function orders-reader --output before.json"]),
        on_stream("backfill", &["backfill --function order-totals-reader", "backfill --function order-totals-reader --apply"]),
        on_stream("import", &["import orders --table leases --from my-kcl-application"]),
    ]),
    ("Housekeeping", &[
        on_stream("clean", &["clean --function orders-reader --apply"]),
        other("completions", &["completions bash"]),
        other("man", &["man ./pages"]),
    ]),
];

fn entries() -> impl Iterator<Item = &'static Entry> {
    GROUPS.iter().flat_map(|(_, entries)| *entries)
}

/// The parser, with its help.
pub(super) fn command() -> Command {
    let command = entries().fold(Arguments::command(), |top, entry| {
        top.mut_subcommand(entry.name, |it| complete(it, entry))
    });
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}Options:\n{{options}}{{after-help}}",
        groups(&command)
    );
    command.help_template(template)
}

pub(super) fn parse(words: &[OsString]) -> Result<Arguments, clap::Error> {
    let matches = matches(words)?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    let Some((name, stream)) = stream_operand(&matches) else { return Ok(arguments) };
    // clap does not see a conflict with a global option that comes before the command.
    let slip = match arguments.global.stream.replace(stream.clone()) {
        _ if name == "redrive" && Path::new(stream).is_file() => "give a file in --from",
        Some(_) => "the stream is named twice: drop the operand or --stream",
        None => return Ok(arguments),
    };
    Err(clap::Error::raw(ErrorKind::ArgumentConflict, slip))
}

/// A command on a shard is parsed again with the stream as its first operand, because clap allows no optional operand
/// before another.
fn matches(words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    command().try_get_matches_from(words).or_else(|error| {
        let add_stream = |top: Command, name| top.mut_subcommand(name, with_stream);
        let second = ON_SHARD.into_iter().fold(command(), add_stream).try_get_matches_from(words);
        let is_shard = |(_, operand): (&str, &String)| shard(operand).is_ok();
        match second {
            Ok(matches) if stream_operand(&matches).is_some_and(is_shard) => Err(error),
            // There is one operand at most, so it is the shard.
            Err(other) if other.kind() == ErrorKind::MissingRequiredArgument => Err(error),
            second => second,
        }
    })
}

/// The command and its stream, if that was given as an operand.
fn stream_operand(matches: &ArgMatches) -> Option<(&str, &String)> {
    let (name, matches) = matches.subcommand()?;
    Some((name, matches.try_get_one(STREAM_OPERAND).ok()??))
}

fn complete(command: Command, entry: &Entry) -> Command {
    let examples: String =
        entry.examples.iter().map(|line| format!("\n  leasehold {line}")).collect();
    let command = command.after_help(format!("Examples:{examples}"));
    if entry.takes_stream { with_stream(command) } else { command }
}

/// Makes the stream the command's first operand.
fn with_stream(command: Command) -> Command {
    let stream = Arg::new(STREAM_OPERAND).value_name("STREAM").help("The same as --stream");
    let command = command.mut_args(|arg| if arg.is_positional() { arg.index(2) } else { arg });
    command.arg(stream.index(1).help_heading(None::<&str>))
}

fn groups(top: &Command) -> String {
    let line = |entry: &Entry| {
        let about = top.find_subcommand(entry.name).and_then(Command::get_about);
        format!("  {:<13}{}\n", entry.name, about.map(ToString::to_string).unwrap_or_default())
    };
    GROUPS
        .map(|(title, entries)| {
            format!("{title}:\n{}\n", entries.iter().map(line).collect::<String>())
        })
        .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits a line as a shell does, if it has only single quotes.
    fn words(line: &str) -> Vec<OsString> {
        let parts = line.split('\'').enumerate().flat_map(|(index, part)| match index % 2 {
            1 => vec![part],
            _ => part.split_whitespace().collect(),
        });
        ["leasehold"].into_iter().chain(parts).map(OsString::from).collect()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let mut grouped: Vec<_> = entries().map(|entry| entry.name).collect();
        let top = Arguments::command();
        let mut all: Vec<_> = top.get_subcommands().map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn every_example_parses() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for entry in entries() {
            assert!((1..=3).contains(&entry.examples.len()), "{}", entry.name);
            for example in entry.examples {
                // This option's file must exist.
                let example = example.replace("failures.jsonl", file.path().to_str().unwrap());
                let matches = matches(&words(&example));
                assert_eq!(matches.expect(&example).subcommand_name(), Some(entry.name));
            }
        }
    }

    #[test]
    fn the_stream_is_an_operand_or_an_option_but_not_both() {
        let stream = |line: &str| {
            let parsed = parse(&words(line));
            parsed.map(|arguments| arguments.global.stream).map_err(|error| error.to_string())
        };
        for line in
            ["status orders", "run orders -- cat", "run --stream orders -- cat", "skip orders 3"]
        {
            assert_eq!(stream(line), Ok(Some("orders".to_owned())), "{line}");
        }
        for line in ["skip 3", "skip 3 --records 1", "skip --records 1 3"] {
            assert_eq!(stream(line), Ok(None), "{line}");
        }
        for line in ["pause orders --stream clicks", "--stream clicks pause orders"] {
            assert!(stream(line).unwrap_err().contains("named twice"), "{line}");
        }
        assert!(stream("skip 0 1").is_err() && stream("skip 0 --shard 1").is_err());
        assert!(stream("redrive Cargo.toml").unwrap_err().contains("--from"));
    }
}
