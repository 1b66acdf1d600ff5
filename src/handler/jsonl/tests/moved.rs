//! Files that are moved or deleted while they are written to, as logs are.

use super::*;

fn sequences(path: &Path) -> Vec<String> {
    let text = |line: Value| line["sequence"].as_str().unwrap().to_owned();
    lines(path).into_iter().map(text).collect()
}

#[tokio::test]
async fn a_moved_file_is_recreated() {
    let scratch = Scratch::new();
    let path = scratch.file();
    let moved = scratch.0.join("records.jsonl.1");
    let jsonl = open(&path);
    assert_eq!(jsonl.handle(batch([plain(1)])).await.unwrap(), Handled::All);
    std::fs::rename(&path, &moved).unwrap();
    assert_eq!(jsonl.handle(batch([plain(2)])).await.unwrap(), Handled::All);
    assert_eq!((sequences(&moved), sequences(&path)), (vec!["1".to_owned()], vec!["2".to_owned()]));
    // The rotation may have created a new file already.
    std::fs::rename(&path, &moved).unwrap();
    std::fs::write(&path, "{\"sequence\":\"other\"}\n{\"torn").unwrap();
    assert_eq!(jsonl.handle(batch([plain(3)])).await.unwrap(), Handled::All);
    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines[..2], ["{\"sequence\":\"other\"}", "{\"torn"]);
    assert!(lines[2].contains("\"sequence\":\"3\""), "{text}");
}

#[tokio::test]
async fn a_deleted_file_is_recreated() {
    let scratch = Scratch::new();
    let path = scratch.file();
    let jsonl = open(&path);
    for number in 1..4 {
        assert_eq!(jsonl.handle(batch([plain(number)])).await.unwrap(), Handled::All);
        assert_eq!(sequences(&path), [number.to_string()]);
        std::fs::remove_file(&path).unwrap();
    }
}

#[tokio::test]
async fn a_directory_that_was_deleted_fails_the_batch_until_it_is_back() {
    let scratch = Scratch::new();
    let folder = scratch.0.join("logs");
    let path = folder.join("records.jsonl");
    std::fs::create_dir(&folder).unwrap();
    let jsonl = open(&path);
    assert_eq!(jsonl.handle(batch([plain(1)])).await.unwrap(), Handled::All);
    std::fs::remove_dir_all(&folder).unwrap();
    let batch = batch([plain(2)]);
    let error = jsonl.handle(batch.clone()).await.unwrap_err().text().to_owned();
    assert!(error.contains("create its directory first"), "{error}");
    assert_eq!(batch.done(), 0);
    std::fs::create_dir(&folder).unwrap();
    assert_eq!(jsonl.handle(batch).await.unwrap(), Handled::All);
    assert_eq!(sequences(&path), ["2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_rotation_loses_no_line() {
    let scratch = Scratch::new();
    let path = scratch.file();
    let jsonl = open(&path);
    let mut kept = Vec::new();
    for number in 1..200 {
        let rotated = scratch.0.join(format!("rotated.{number}"));
        let rotating = tokio::task::spawn_blocking({
            let path = path.clone();
            let rotated = rotated.clone();
            move || std::fs::rename(path, rotated)
        });
        assert_eq!(jsonl.handle(batch([plain(number)])).await.unwrap(), Handled::All);
        let _ = rotating.await.unwrap();
        kept.push(rotated);
    }
    kept.push(path);
    let has_lines = |path: &&PathBuf| std::fs::metadata(path).is_ok_and(|found| found.len() > 0);
    let found: Vec<_> = kept.iter().filter(has_lines).flat_map(|path| sequences(path)).collect();
    assert_eq!(found, (1..200).map(|number| number.to_string()).collect::<Vec<_>>());
}
