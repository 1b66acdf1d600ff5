//! Extracts the run's summary and its distinct warnings from the function's log.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

/// The most characters of a line that are kept.
const LONGEST_LINE: usize = 600;

/// All WARN or ERROR lines with one message.
#[derive(Debug, PartialEq, Serialize)]
pub struct Warning {
    pub level: String,
    pub message: String,
    pub count: u64,
    /// The other fields of the first such line.
    pub example: String,
}

#[derive(Debug, Default)]
pub struct Log {
    /// The summary is logged even when the invocation fails.
    pub summary: Option<Value>,
    pub warnings: Vec<Warning>,
}

impl Log {
    pub fn parse(text: &str) -> Self {
        let mut summary = None;
        let mut warnings = BTreeMap::new();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (level, message, example) = match serde_json::from_str(line) {
                Ok(Value::Object(mut fields)) => {
                    summary = fields.remove("summary").filter(Value::is_object).or(summary);
                    let mut take = |name| Some(fields.remove(name)?.as_str()?.to_owned());
                    let Some(level) = take("level").filter(|l| l == "WARN" || l == "ERROR") else {
                        continue;
                    };
                    let message = take("message").unwrap_or_default();
                    for name in
                        ["timestamp", "target", "invocation", "owner", "requestId", "stream"]
                    {
                        fields.remove(name);
                    }
                    (level, message, Value::Object(fields).to_string())
                }
                // A panic, for example.
                _ => ("TEXT".to_owned(), line.to_owned(), String::new()),
            };
            // Messages that differ only in their numbers count as one.
            let key = (level.clone(), message.replace(|c: char| c.is_ascii_digit(), ""));
            let first =
                || Warning { level, message: cut(&message), count: 0, example: cut(&example) };
            warnings.entry(key).or_insert_with(first).count += 1;
        }
        Self { summary, warnings: warnings.into_values().collect() }
    }
}

fn cut(text: &str) -> String {
    text.chars().take(LONGEST_LINE).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_grouped_and_the_summary_is_found() {
        let log = Log::parse(
            r#"{"level":"WARN","message":"lost shard 1","shard":"a"}
{"level":"INFO","message":"the run is over","summary":{"lost":2}}
{"level":"WARN","message":"lost shard 22","shard":"b"}
thread panicked"#,
        );
        assert_eq!(log.summary.unwrap()["lost"], 2);
        let found: Vec<_> =
            log.warnings.iter().map(|w| (&*w.level, w.count, &*w.example)).collect();
        assert_eq!(found, [("TEXT", 1, ""), ("WARN", 2, r#"{"shard":"a"}"#)]);
    }
}
