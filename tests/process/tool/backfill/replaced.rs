//! A backfill that another replaces while its heartbeat has lapsed (§backfill-once).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// Waits while the file `prompt` exists. Its keys have expired, so every call starts it again.
const CREDENTIAL_PROCESS: &str = r#"
while [ -e prompt ]; do sleep 0.05; done
echo '{"Version":1,"AccessKeyId":"AKIA","SecretAccessKey":"secret","Expiration":"2000-01-01T00:00:00Z"}'
"#;

#[tokio::test]
async fn backfill_that_is_replaced_during_a_prompt_delivers_nothing_more() {
    // A later call follows a write of the row, so nothing but that call would start the prompt.
    tokio::join!(Box::pin(replace_after_call(0)), Box::pin(replace_after_call(1)));
}

/// The call with the index `throttled` is throttled, and its retry needs a prompt. Only later calls are counted.
async fn replace_after_call(throttled: usize) {
    let folder = tempfile::tempdir().unwrap();
    let prompt = folder.path().join("prompt");
    let counted = Arc::new(AtomicUsize::new(0));
    let handler = {
        let prompt = prompt.clone();
        let counted = counted.clone();
        let calls = AtomicUsize::new(0);
        move |event: Value| {
            let call = calls.fetch_add(1, Ordering::SeqCst);
            if call < throttled {
                return Reply::ok(Value::Null);
            }
            if call == throttled {
                std::fs::write(&prompt, "").unwrap();
                return Reply::throttled();
            }
            counted.fetch_add(event["Records"].as_array().unwrap().len(), Ordering::SeqCst);
            Reply::ok(Value::Null)
        }
    };
    let mut orders = Orders::start(StreamViewType::NewAndOldImages, handler).await;
    orders.tool.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    orders.fill(vec![AttributeValue::Null(true); 3]).await;

    let config = folder.path().join("config");
    std::fs::write(&config, "[default]\ncredential_process = sh program\n").unwrap();
    std::fs::write(folder.path().join("program"), CREDENTIAL_PROCESS).unwrap();
    let mut asking = orders
        .tool
        .clone()
        .with("AWS_CONFIG_FILE", config.display())
        .with("LEASEHOLD_BATCH_SIZE", 1);
    asking.0.retain(|(name, _)| !name.contains("ACCESS_KEY"));
    let errors = folder.path().join("errors");
    let printed = || std::fs::read_to_string(&errors).unwrap();
    let mut command = tokio::process::Command::from(asking.command(&format!("{APPLY} --yes")));
    command.current_dir(&folder).stdout(Stdio::null());
    command.stderr(std::fs::File::create(&errors).unwrap());
    let mut first = command.kill_on_drop(true).spawn().unwrap();
    wait::until("the prompt", async || prompt.exists() && printed().contains("waiting up to"))
        .await;

    let elsewhere = orders.tool.clone().with("TMPDIR", folder.path().display());
    assert_has(&elsewhere.ok(&format!("{APPLY} --restart --yes")).await, ["Delivered 3 items."]);

    std::fs::remove_file(&prompt).unwrap();
    let status = within("the first backfill's end", first.wait()).await.unwrap();
    assert_eq!(counted.load(Ordering::SeqCst), 3, "{}", printed());
    assert_eq!(status.code(), Some(5), "{}", printed());
    assert_has(&printed(), ["started a new one"]);
}
