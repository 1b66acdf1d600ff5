//! Reads the times, the parameters and the guard from the manual, so that the tests follow the pages themselves.

use std::collections::BTreeMap;
use std::path::Path;

use leasehold::time::Timestamp;

use super::producer::Source;

const MIGRATION: &str = include_str!("../../../docs/guides/migration.md");
const LEAVING: &str = include_str!("../../../docs/guides/leaving.md");
const WINDOWS: &str = include_str!("../../../docs/guides/windows.md");
const RARE_CASES: &str = include_str!("../../../docs/reference/rare-cases.md");
const PAGES: [&str; 4] = [MIGRATION, LEAVING, WINDOWS, RARE_CASES];

/// A stack's parameters, by name.
pub type Parameters = BTreeMap<String, String>;

/// The text after the first `start`, up to the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("the page lacks {start:?}"));
    rest.split_once(end).unwrap_or_else(|| panic!("no {end:?} follows {start:?}")).0
}

/// The text under a heading, up to the next one.
fn section(page: &'static str, heading: &str) -> &'static str {
    between(page, &format!("# {heading}\n"), "\n##")
}

/// A section's first code block in a language, without the indentation of its list item.
fn block(section: &str, language: &str) -> String {
    let lines = between(section, &format!("```{language}\n"), "```").lines();
    Vec::from_iter(lines.map(|line| line.trim_prefix("   "))).join("\n")
}

/// The `StartAt` that a section sets as it enables the schedule.
fn start_of(section: &str) -> &str {
    between(section, "set --wait StartAt=", " ScheduleState=ENABLED")
}

/// Every filter on the pages.
pub fn filters() -> impl Iterator<Item = &'static str> {
    let lines = PAGES.into_iter().flat_map(str::lines);
    let has_filter = |line: &&str| line.contains("Filter: '") || line.contains("Filter='");
    lines.filter(has_filter).map(|line| between(line, "'", "'"))
}

/// Asserts that a page in `docs` has these words, wherever its lines break.
#[track_caller]
pub fn assert_says(page: &str, words: &str) {
    let name = format!("docs/{page}.md");
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(&name)).unwrap();
    assert!(
        Vec::from_iter(text.split_whitespace()).join(" ").contains(words),
        "{name} no longer says {words:?}. If the fact still stands there, update the quote in this test."
    );
}

/// The `StartAt` of the steps without a cut, for a mapping that is disabled at 12:00.
pub fn early_start() -> Timestamp {
    start_of(section(MIGRATION, "With an overlap")).parse().unwrap()
}

/// The same with windows of five minutes.
pub fn early_start_of_windows() -> Timestamp {
    let time = between(WINDOWS, "11:54 becomes ", ".");
    format!("2026-12-01T{time}:00Z").parse().unwrap()
}

/// The value of a line that users uncomment in the parameter file.
pub fn optional_parameter(name: &str) -> String {
    let file = block(section(MIGRATION, "Prepare"), "yaml");
    between(&file, &format!("# {name}: "), " ").to_owned()
}

/// The condition on the time for a reader that leaves while its filter still has the time of the first cut.
pub fn range_between_the_cuts() -> &'static str {
    between(LEAVING, "put both times into one range: `", "`")
}

/// Both sides of a cut.
pub struct Cut {
    pub at: Timestamp,
    /// Python code that defines the function `guard`.
    pub guard: String,
    /// The reader's.
    pub parameters: Parameters,
}

impl Cut {
    /// The cut from a mapping, as it is printed.
    pub fn inwards(source: Source) -> Self {
        let steps = section(MIGRATION, "With a cut");
        let mut cut = Self::read(steps, source);
        cut.parameters.insert("StartAt".to_owned(), start_of(steps).to_owned());
        cut
    }

    /// The cut to a mapping, as it is printed.
    pub fn outwards(source: Source) -> Self {
        Self::read(section(LEAVING, "With a cut"), source)
    }

    fn read(steps: &str, source: Source) -> Self {
        let guard = block(steps, "python");
        let at = Timestamp::from_secs(between(&guard, "T = ", " ").parse().unwrap());
        assert_eq!(between(&guard, "# ", "\n").parse::<Timestamp>().unwrap(), at);

        // The stack's other parameters name the stream and the handler, which the test supplies.
        let command = block(steps, "sh");
        let deaggregate = between(&command, "Deaggregate=", " ").to_owned();
        let mut filter = between(&command, "Filter='", "'").to_owned();
        if source == Source::Table {
            let field = between(steps, "For a table, the filter's field is `", "`");
            filter = filter.replace("approximateArrivalTimestamp", field);
        }
        let parameters = [("Deaggregate".to_owned(), deaggregate), ("Filter".to_owned(), filter)];
        Self { at, guard, parameters: parameters.into() }
    }
}
