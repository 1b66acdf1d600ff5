//! Reads the procedures from the manual, so that the tests do what a reader would.

use std::path::Path;

const TOOL: &str = "leasehold --function ";

/// The text under a heading, up to the next one.
pub(super) struct Section(String);

impl Section {
    pub(super) fn of(page: &str, heading: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/{page}.md"));
        let page = std::fs::read_to_string(path).unwrap();
        let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
        Self(rest.split("\n#").next().unwrap().to_owned())
    }

    /// The arguments of each call of the tool in the section's blocks.
    pub(super) fn commands(&self) -> Vec<String> {
        let arguments = |line: &str| {
            let line = line.trim_start_matches([' ', '$']).strip_prefix(TOOL)?;
            let (_function, line) = line.split_once(' ')?;
            let line = line.trim_end_matches(" &&");
            Some(line.replace("'2h ago'", "2h"))
        };
        self.0.lines().filter_map(arguments).collect()
    }

    /// The section's first block of code in this language.
    pub(super) fn block(&self, language: &str) -> &str {
        let (_, rest) = self.0.split_once(&format!("```{language}\n")).expect(language);
        rest.split_once("\n```").unwrap().0
    }

    /// The first line of a step in the section's numbered list.
    pub(super) fn step(&self, number: u32) -> Self {
        let step = self.0.lines().find(|line| line.starts_with(&format!("{number}. ")));
        Self(step.unwrap_or_else(|| panic!("no step {number} in:\n{}", self.0)).to_owned())
    }

    #[track_caller]
    pub(super) fn assert_says(&self, text: &str) {
        let section = Vec::from_iter(self.0.split_whitespace()).join(" ");
        assert!(section.contains(text), "{text:?} is not in:\n{section}");
    }
}
