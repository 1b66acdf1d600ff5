//! Turns a malformed command line into one line, with a pointer for the usual slips.

use clap::error::{ContextKind, ErrorKind};

use crate::cli::operator::{Exit, ToolError};

const SEPARATOR: &str = "a program comes last, after --, as in: run orders -- python3 app.py";

/// The commands that take a position, each with its option.
const POSITION_OPTIONS: [(&str, &str); 4] =
    [("tail", "--since"), ("run", "--since"), ("reset", "--to"), ("import", "--start-at")];

/// What other tools call the oldest record.
const OLDEST: [&str; 5] = ["beginning", "begin", "start", "oldest", "first"];

/// What users call a reset.
const REPLAY: [&str; 2] = ["replay", "rewind"];

/// clap's message and its tips, without the usage that follows them. `words` are those of the command line.
pub(super) fn explain(error: &clap::Error, words: &[String]) -> ToolError {
    let command = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    // clap would suggest a command with a similar spelling, such as `release`.
    if let Some(name) = command.filter(|name| REPLAY.contains(&name.as_str())) {
        let text =
            format!("there is no command {name}: use `leasehold reset --to TIME --rewind-only`");
        return ToolError::new(Exit::Usage, text);
    }
    let text = error.to_string();
    let lines = text.trim_start_matches("error: ").lines();
    let lines =
        lines.take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    // This tip would pass a mistyped option on as an operand.
    let text =
        lines.filter(|line| !line.contains("as a value, use '-- ")).collect::<Vec<_>>().join("\n");
    let paragraphs =
        text.split("\n\n").map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let mut parts: Vec<_> =
        paragraphs.filter(|text| !text.is_empty()).chain(pointer(error, words)).collect();
    // It is run between `pause` and `resume`, and without its options the tool cannot look at the stream.
    if ["reset", "--apply"].iter().all(|part| words.iter().any(|word| word == part)) {
        parts.push("if you have paused the stream, it stays paused until you resume it".to_owned());
    }
    ToolError::new(Exit::Usage, parts.join("; "))
}

fn pointer(error: &clap::Error, words: &[String]) -> Option<String> {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let argument = context(ContextKind::InvalidArg);
    let has = |name: &str| words.iter().any(|word| word == name);
    let lacks_separator = ["run", "redrive", "backfill"].into_iter().any(has) && !has("--");
    let position_option = POSITION_OPTIONS.into_iter().find(|(command, _)| has(command));
    let position_option = position_option.map(|(_, option)| option);
    match error.kind() {
        ErrorKind::UnknownArgument if argument == "--from-beginning" => {
            position_option.map(|option| format!("use {option} trim_horizon"))
        }
        ErrorKind::ValueValidation
            if position_option.is_some_and(|option| argument.starts_with(option))
                && OLDEST.contains(&&*context(ContextKind::InvalidValue).to_lowercase()) =>
        {
            Some("the oldest record is at trim_horizon".to_owned())
        }
        ErrorKind::UnknownArgument if lacks_separator && !argument.starts_with("--") => {
            Some(SEPARATOR.to_owned())
        }
        ErrorKind::MissingRequiredArgument if argument.contains("COMMAND") => {
            Some(SEPARATOR.to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::help::command;

    fn message(line: &str) -> String {
        let words: Vec<_> =
            ["leasehold"].into_iter().chain(line.split(' ')).map(str::to_owned).collect();
        explain(&command().try_get_matches_from(&words).unwrap_err(), &words).to_string()
    }

    #[test]
    fn usual_slips_get_their_pointer() {
        for (line, pointer) in [
            ("run cat", SEPARATOR),
            ("run orders python3 app.py", SEPARATOR),
            ("run --runtime python3 -m awslambdaric", SEPARATOR),
            ("tail orders --since beginning", "is at trim_horizon"),
            ("tail orders --from-beginning", "use --since trim_horizon"),
            ("reset --from-beginning", "use --to trim_horizon"),
            ("replay orders", "`leasehold reset --to TIME --rewind-only`"),
            ("--function f rewind", "`leasehold reset --to TIME --rewind-only`"),
        ] {
            assert!(message(line).ends_with(pointer), "{line}: {}", message(line));
        }
    }

    #[test]
    fn a_position_is_suggested_only_where_one_is_taken() {
        for line in ["status --from-beginning", "tail --shard first", "timeline - --from start"] {
            assert!(!message(line).contains("trim_horizon"), "{line}");
        }
    }

    #[test]
    fn a_mistyped_reset_mentions_the_pause() {
        assert!(message("reset --to yesteryear --apply").contains("it stays paused"));
        assert!(!message("reset --to yesteryear").contains("paused"));
    }

    #[test]
    fn an_unknown_option_is_not_turned_into_an_operand() {
        assert_eq!(message("tail --bogus"), "unexpected argument '--bogus' found");
        assert!(message("tail --sinse 1m").contains("a similar argument exists: '--since'"));
    }
}
