//! Reads the procedures from the manual, so that the tests do what a reader would.

use std::path::Path;
use std::str::Lines;

const TOOL: &str = "leasehold --function ";

/// Stands for any text in a sample output.
pub(in crate::tool) const OMISSION: &str = "…";

/// Whether a printed `line` is the one that a page shows as `sample`.
pub(super) fn fits(sample: &str, line: &str) -> bool {
    let Some((start, rest)) = sample.split_once(OMISSION) else { return sample == line };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|at| line.get(at..)).any(|end| fits(rest, end))
}

/// The tool's arguments, if this line of a block calls it.
pub(in crate::tool) fn command_in(line: &str) -> Option<String> {
    let line = line.trim_start_matches([' ', '$']).strip_prefix(TOOL)?;
    let (_function, line) = line.split_once(' ')?;
    let line = line.trim_end_matches(" &&");
    Some(line.replace("'2h ago'", "2h"))
}

/// The text under a heading, up to the next one.
pub(in crate::tool) struct Section {
    /// The page and the heading, for messages.
    place: String,
    text: String,
}

impl Section {
    pub(in crate::tool) fn of(page: &str, heading: &str) -> Self {
        let name = format!("docs/{page}.md");
        let place = format!("{heading:?} in {name}");
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
        let page = std::fs::read_to_string(path).unwrap();
        let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(&place);
        Self { place, text: rest.split("\n#").next().unwrap().to_owned() }
    }

    /// The arguments of each call of the tool in the section's blocks.
    pub(in crate::tool) fn commands(&self) -> Vec<String> {
        self.lines().filter_map(command_in).collect()
    }

    pub(in crate::tool) fn lines(&self) -> Lines<'_> {
        self.text.lines()
    }

    /// Puts the test's own value in place of the page's example.
    #[track_caller]
    pub(in crate::tool) fn replace(&self, example: &str, value: &str) -> Self {
        self.assert_says(example);
        Self { place: self.place.clone(), text: self.text.replace(example, value) }
    }

    /// The first code between backticks.
    pub(in crate::tool) fn code(&self) -> &str {
        self.text.split('`').nth(1).expect("the text has code")
    }

    /// The first code between backticks that follows these `words`.
    #[track_caller]
    pub(in crate::tool) fn code_after(&self, words: &str) -> &str {
        self.assert_says(words);
        let (_, rest) = self.text.split_once(words).expect(words);
        rest.split('`').nth(1).expect("code follows")
    }

    /// The section's first block of code in this language.
    pub(in crate::tool) fn block(&self, language: &str) -> &str {
        let (_, rest) = self.text.split_once(&format!("```{language}\n")).expect(language);
        rest.split_once("\n```").unwrap().0
    }

    /// The first line of a step in the section's numbered list.
    pub(in crate::tool) fn step(&self, number: u32) -> Self {
        let step = self.text.lines().find(|line| line.starts_with(&format!("{number}. ")));
        let place = format!("step {number} of {}", self.place);
        let text = step.unwrap_or_else(|| panic!("there is no {place}")).to_owned();
        Self { place, text }
    }

    /// All of a step in the section's numbered list, with its blocks.
    pub(in crate::tool) fn whole_step(&self, number: u32) -> Self {
        let Self { place, text: first } = self.step(number);
        let rest = self.lines().skip_while(|line| *line != first).skip(1);
        let indented = rest.take_while(|line| line.is_empty() || line.starts_with(' '));
        let text = Vec::from_iter([first.as_str()].into_iter().chain(indented)).join("\n");
        Self { place, text }
    }

    /// The text from the words `first` up to the words `next`, such as a step with its blocks.
    #[track_caller]
    pub(in crate::tool) fn passage(&self, first: &str, next: &str) -> Self {
        self.assert_says(first);
        let rest = &self.text[self.text.find(first).expect(first)..];
        let place = format!("the passage {first:?} of {}", self.place);
        let Some((text, _)) = rest.split_once(next) else { panic!("no {next:?} follows {place}") };
        Self { place, text: text.to_owned() }
    }

    /// Asserts that `printed` has the lines which the section shows as the output of `command`, in their order.
    #[track_caller]
    pub(in crate::tool) fn assert_shows(&self, command: &str, printed: &str) {
        let is_call = |line: &&str| command_in(line).is_some_and(|found| found == command);
        let rest = self.lines().skip_while(|line| !is_call(line)).skip(1).map(str::trim);
        let shown = rest.take_while(|line| !line.starts_with("```") && !line.starts_with("$ "));
        let shown = Vec::from_iter(shown.filter(|line| *line != OMISSION));
        assert!(!shown.is_empty(), "{} shows no output of `{command}`", self.place);

        let mut lines = printed.lines().map(str::trim);
        for sample in shown {
            // The tests give the tool the reader's variables, so its hints name no function.
            let sample = sample.replace("--function orders-reader ", "");
            let is_printed = lines.any(|line| fits(&sample, line));
            assert!(
                is_printed,
                "{} shows {sample:?}, but the tool printed:\n{printed}",
                self.place
            );
        }
    }

    #[track_caller]
    pub(in crate::tool) fn assert_says(&self, text: &str) {
        let section = Vec::from_iter(self.text.split_whitespace()).join(" ");
        assert!(
            section.contains(text),
            "{} no longer says {text:?}. If the fact still stands there, update the quote in this test. It says:\n{section}",
            self.place
        );
    }
}
