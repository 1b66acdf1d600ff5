//! Command lines that tests write as one string. They may contain paths of this machine, and those may contain spaces.

use std::path::Path;

use crate::processes::BINARY;

/// A Python program that runs its arguments on a pseudo-terminal.
pub const ON_TERMINAL: &str =
    "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

/// Splits a line at its spaces, except those in the path of the checkout, the build or the temporary folder.
pub fn words(line: &str) -> Vec<String> {
    let protected = replace_spaces(line, folders(), "\0");
    protected.split_whitespace().map(|word| word.replace('\0', " ")).collect()
}

/// Escapes the same spaces for a shell.
pub fn for_shell(line: &str) -> String {
    replace_spaces(line, folders(), r"\ ")
}

fn folders() -> Vec<String> {
    let temporary = std::env::temp_dir();
    let build = Path::new(BINARY).parent().expect("the binary is in a folder");
    let folders = [&temporary, build, Path::new(env!("CARGO_MANIFEST_DIR"))];
    folders.map(|folder| folder.display().to_string()).to_vec()
}

fn replace_spaces(line: &str, mut folders: Vec<String>, replacement: &str) -> String {
    // One folder may be inside another, and would no longer match once its beginning was changed.
    folders.sort_by_key(|folder| std::cmp::Reverse(folder.len()));
    let replace =
        |line: String, folder: &String| line.replace(folder, &folder.replace(' ', replacement));
    folders.iter().fold(line.to_owned(), replace)
}

#[test]
fn only_spaces_in_the_machines_folders_are_replaced() {
    let folders = vec!["/my work".to_owned(), "/my work/the build".to_owned()];
    let line = replace_spaces("run /my work/a -- /my work/the build/b c", folders, "_");
    assert_eq!(line, "run /my_work/a -- /my_work/the_build/b c");
}
