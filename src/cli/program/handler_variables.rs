//! Compares the variables of a deployed Rust handler with those that its local copy would get (§repair-has-handlers-variables).
//!
//! A handler that lacks a variable may use a default, and write to the wrong place. The tool does not copy the function's
//! variables to the program, because they may hold production's secrets, and `cargo run` would pass those to every build
//! script.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;

/// Every variable that the stack sets for the reader itself begins with one of these.
const READER_PREFIXES: [&str; 4] = ["LEASEHOLD_", "MALLOC_", "OTEL_", "RUST_"];

/// The warning if `in_shell` lacks any of the handler's `deployed` variables, or has another value for one. It has no
/// values, which may be secrets.
pub(in crate::cli) fn warning(
    deployed: &HashMap<String, String>,
    in_shell: impl Fn(&str) -> Option<OsString>,
) -> Option<String> {
    let mut differences = Vec::new();
    for (name, value) in BTreeMap::from_iter(deployed) {
        if is_of_reader(name) {
            continue;
        }
        match in_shell(name) {
            None => differences.push(format!("{name} is not set")),
            Some(local) if local != value.as_str() => {
                differences.push(format!("{name} has another value"));
            }
            Some(_) => {}
        }
    }

    if differences.is_empty() {
        return None;
    }
    Some(format!(
        "the program gets this shell's variables instead of the function's, and in this shell {}; if the handler \
         therefore writes elsewhere, the records count as handled, but NEVER reach their real target; to prevent that, \
         repeat this command with the function's values",
        differences.join(", ")
    ))
}

fn is_of_reader(name: &str) -> bool {
    READER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn warning_for(deployed: &[(&str, &str)], shell: &[(&str, &str)]) -> Option<String> {
        let deployed = deployed.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let shell = HashMap::<_, _>::from_iter(shell.iter().copied());
        warning(&deployed.collect(), |name| shell.get(name).map(OsString::from))
    }

    #[test]
    fn warning_names_each_difference_without_its_values() {
        let deployed = [("TOKEN", "s3cret"), ("SAME", "1"), ("LEDGER", "live"), ("EMPTY", "")];
        let shell = [("TOKEN", "t3st"), ("SAME", "1"), ("ONLY_HERE", "1")];
        let warning = warning_for(&deployed, &shell).unwrap();
        let list = "shell EMPTY is not set, LEDGER is not set, TOKEN has another value;";
        assert!(warning.contains(list), "{warning}");
        for value in ["s3cret", "t3st", "live"] {
            assert!(!warning.contains(value), "{warning}");
        }
    }

    #[test]
    fn equal_variables_and_those_of_the_reader_give_no_warning() {
        let deployed = [("LEDGER", "live"), ("LEASEHOLD_TABLE", "leases"), ("RUST_LOG", "info")];
        assert_eq!(warning_for(&deployed, &[("LEDGER", "live"), ("RUST_LOG", "debug")]), None);
    }

    /// Any other name would make every redrive to a Rust handler ask.
    #[test]
    fn templates_set_only_variables_of_the_reader() {
        let indentation = |line: &str| line.len() - line.trim_start().len();
        for file in ["template.yaml", "examples/rust-handler/template/template.yaml"] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
            let text = std::fs::read_to_string(path).unwrap();
            assert_eq!(text.matches(" Variables:\n").count(), 1, "{file}");

            let mut lines = text.lines().skip_while(|line| line.trim() != "Variables:");
            let depth = indentation(lines.next().unwrap()) + 2;
            // Deeper lines continue a value.
            let names = lines
                .filter(|line| !line.trim().is_empty() && !line.trim().starts_with('#'))
                .take_while(|line| indentation(line) >= depth)
                .filter(|line| indentation(line) == depth)
                .map(|line| line.trim().split_once(':').unwrap().0);
            let names = Vec::from_iter(names);

            assert!(names.contains(&"LEASEHOLD_STREAMS") && names.contains(&"RUST_LOG"), "{file}");
            for name in names {
                assert!(is_of_reader(name), "{file} sets {name}");
            }
        }
    }
}
