//! The commands for DuckDB in docs/archive.md.

use std::fs::File;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use leasehold_testkit::{child, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::site::duckdb;
use crate::examples::ROOT;

/// The first command that begins with `start`. It ends with its quoted query.
fn command_of_page(start: &str) -> String {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/archive.md")).unwrap();
    let command = &page[page.find(start).expect(start)..];
    let (closing_quote, _) = command.match_indices('"').nth(1).unwrap();
    command[..=closing_quote].to_owned()
}

/// A day whose last object differs from the 40 before it. By default, DuckDB samples 32.
fn day_that_ends_with(last: &Value) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    let folder = copy.path().join("data/dt=2026-05-04/hour=12");
    std::fs::create_dir_all(&folder).unwrap();
    let usual = json!({ "product": "tea", "quantity": 4 });
    for (index, line) in std::iter::repeat_n(&usual, 40).chain([last]).enumerate() {
        let file = File::create(folder.join(format!("{index:02}.json.gz"))).unwrap();
        let mut encoder = GzEncoder::new(file, Compression::fast());
        writeln!(encoder, "{line}").unwrap();
        encoder.finish().unwrap();
    }
    copy
}

async fn printed_by(script: &str, copy: &TempDir) -> String {
    let path = format!("{}:/usr/bin:/bin", duckdb().parent().unwrap().display());
    let mut command = child::command("/bin/sh");
    command.args(["-ec", script]).env("PATH", path).env("HOME", copy.path()).current_dir(copy);
    let output = wait::output(command).await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
#[ignore = "needs DuckDB (Python): make test-all"]
async fn query_and_parquet_keep_what_only_the_last_object_has() {
    let few =
        json!({ "product": "jam", "quantity": 4.5, "note": "new", "dt": "own", "hour": "noon" });
    // With so many rare fields, DuckDB would by default make each line one map.
    let mut many = few.clone();
    for index in 0..40 {
        many[format!("field{index}")] = "text".into();
    }

    let query = command_of_page("duckdb -csv");
    let fields = "SELECT quantity, note, dt, hour";
    let of_objects = query.replace("SELECT product, sum(quantity) AS sold", fields);
    let conversion = command_of_page("day=$(");
    let of_parquet =
        format!("{conversion}\nduckdb -csv -c \"{fields} FROM 'sales.parquet' GROUP BY ALL\"");
    for last in [few, many] {
        let copy = day_that_ends_with(&last);
        for script in [&of_parquet, &of_objects] {
            let printed = printed_by(script, &copy).await;
            assert!(printed.lines().any(|row| row == "4.5,new,own,noon"), "{script}\n{printed}");
        }
        assert_eq!(printed_by(&query, &copy).await, "product,sold\njam,4.5\ntea,160.0\n");
    }
}
