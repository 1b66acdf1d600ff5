//! `check` and `status` notice that two functions share a lease table and a namespace.

use leasehold_testkit::runtime::FUNCTION_NAME;
use serde_json::json;

use super::health::Probe;
use super::reader_settings::for_function_at;
use super::*;
use crate::processes::{final_output, secs};

const WARNING: &str = "ANOTHER function holds 2 shards of live/orders";

/// The region and the account are those of the runtime's stand-in.
fn arn(name: &str) -> String {
    format!("arn:aws:lambda:us-east-1:000000000000:function:{name}")
}

#[tokio::test]
async fn only_another_functions_leases_on_the_same_rows_give_a_warning() {
    let world = world(2).await;
    world.dynamo.create_lease_table("other").await;
    let reader = async |name, variable: &str, value: &str| {
        let mut variables = json!({ "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE });
        variables["LEASEHOLD_NAMESPACE"] = json!("live");
        variables[variable] = json!(value);
        for_function_at(&world, &arn(name), variables).await
    };
    let holder = reader(FUNCTION_NAME, "LEASEHOLD_TABLE", TABLE).await;
    let second = reader("second", "LEASEHOLD_TABLE", TABLE).await;
    let in_code = for_function_at(&world, &arn("second"), json!({})).await;
    let of_other_table = reader("second", "LEASEHOLD_TABLE", "other").await;
    let of_other_stream = reader("second", "LEASEHOLD_STREAMS", "clicks").await;
    let of_namespace = reader("second", "LEASEHOLD_NAMESPACE", "billing").await;

    let output = tempfile::NamedTempFile::new().unwrap();
    let function =
        appending(&world, output.path()).env("LEASEHOLD_NAMESPACE", "live").spawn().await;
    let run = function.invoke(Invocation::default().within(secs(900)));
    let notices = async |tool: &Tool, line: &str| {
        let [_, notices] = tool.run(line, 0).await;
        notices
    };
    let printed = async |tool: &Tool, line: &str| tool.run(line, 0).await.concat();
    let look = async {
        let is_held = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            holder.ok("status --json --namespace live").await.matches(r#""state":"held""#).count()
                == 2
        };
        wait::until("two held shards", is_held).await;

        Probe::new(&second, "--function second").assert_has("other_function", WARNING).await;
        assert_eq!(notices(&second, "--function second status").await, "");
        for command in ["status", "check"] {
            let warning = printed(&second, &format!("--function second {command}")).await;
            let warning = warning.lines().find(|line| line.contains(WARNING)).expect(command);
            assert!(warning.contains("\"Keep or share the table\" in docs/deploy.md"), "{warning}");
            assert!(!warning.to_lowercase().contains("namespace"), "{warning}");
            let own = printed(&holder, &format!("--function {FUNCTION_NAME}:live {command}")).await;
            assert!(!own.contains("ANOTHER"), "{command}: {own}");
        }
        let these_rows =
            format!("--function second status --stream {STREAM} --table {TABLE} --namespace live");
        assert!(printed(&in_code, &these_rows).await.contains(WARNING));
        for (tool, line) in [
            (&second, "status --namespace live"),
            (&of_other_table, &these_rows),
            (&of_other_stream, &these_rows),
            (&of_namespace, "--function second status"),
            (&of_namespace, &these_rows),
        ] {
            assert!(!printed(tool, line).await.contains("ANOTHER"), "{line}");
        }
    };
    tokio::select! {
        ended = run => panic!("the run ended early: {ended:?}"),
        () = look => {}
    }

    final_output(&function).await;
    Probe::new(&second, "--function second").assert_healthy().await;
}
