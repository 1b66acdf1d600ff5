//! `redrive --replay` is killed or fails, somebody resumes, and the three commands are repeated
//! (§replay-follows-redrive).

use aws_config::Region;
use leasehold_testkit::proxy::{Error, RuleHandle};

use super::*;
use crate::moto_destinations::aws;
use crate::processes::text;

const REPLAY: &str = "redrive --apply --replay";

/// The step in which the command is stopped.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Only the first shard has moved.
    Rewind,
    /// The handler has written the first old value.
    Delivery,
    /// The first batch was delivered, and its deletion does not arrive.
    Deletion,
}

/// The messages that commands have received from a queue.
#[derive(Default)]
struct Received {
    queue_url: String,
    handles: Vec<String>,
}

impl Stack {
    /// Keeps the command from getting beyond `step`.
    fn hang_in(&self, step: Step) -> RuleHandle {
        let is_bucket = self.variable(BUCKET_OWNER).is_some();
        match step {
            Step::Rewind => {
                let second_shard = Rule::on("UpdateItem").containing("shardId-000000000001");
                self.world.dynamo_proxy.rule(second_shard.hang())
            }
            Step::Delivery => {
                self.lambda.rule(Rule::on("Invoke").containing("Records").hold_reply(&Gate::new()))
            }
            Step::Deletion if is_bucket => self.storage.rule(Rule::on("DELETE").hang()),
            Step::Deletion => self.storage.rule(Rule::on("DeleteMessage").hang()),
        }
    }

    /// Returns the messages that the killed command leaves hidden.
    async fn kill_in(&self, step: Step, options: &str) -> Received {
        self.storage.record(true);
        let handles = Arc::<Mutex<Vec<String>>>::default();
        let noted = handles.clone();
        self.storage.rule(Rule::on("ReceiveMessage").change_reply(move |reply| {
            for message in reply["Messages"].as_array().into_iter().flatten() {
                noted.lock().unwrap().push(message["ReceiptHandle"].as_str().unwrap().to_owned());
            }
        }));
        let hang = self.hang_in(step);
        let written = self.database().log.len();

        let mut command =
            tokio::process::Command::from(self.command(&format!("{REPLAY} {options}")));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.kill_on_drop(true).spawn().unwrap();
        within(format!("the step {step:?}"), hang.hit(1)).await;
        if matches!(step, Step::Delivery) {
            wait::until("an old value", async || self.database().log.len() > written).await;
        }
        within("the command's end", process.kill()).await.unwrap();
        hang.remove();

        let calls = self.storage.take_log();
        let queue_url = calls.iter().find_map(|call| call.body["QueueUrl"].as_str());
        let handles = handles.lock().unwrap().clone();
        Received { queue_url: queue_url.unwrap_or_default().to_owned(), handles }
    }
}

impl Received {
    /// Stands for the half hour after which SQS shows them again.
    async fn show_again(&self) {
        let client =
            aws_sdk_sqs::Client::new(&aws().to_builder().region(Region::new("us-west-2")).build());
        for handle in &self.handles {
            let request = client.change_message_visibility().queue_url(&self.queue_url);
            request.receipt_handle(handle).visibility_timeout(0).send().await.unwrap();
        }
    }
}

async fn paused_outage(stack: Stack) -> Stack {
    stack.have_outage().await;
    stack.scripted("pause", 0).await;
    stack
}

async fn killed_after_the_rewind(stack: Stack, step: Step, is_from_file: bool) {
    let stack = paused_outage(stack).await;
    let mut options = String::new();
    if is_from_file {
        stack.export().await;
        options = format!("--from {EXPORT}");
    }
    let received = stack.kill_in(step, &options).await;
    assert_ne!(stack.database().values, last_values(UNREPAIRED), "{step:?}");

    stack.resume().await;
    stack.assert_values(REPAIRED);
    received.show_again().await;
    stack.replay(&options).await;
    stack.assert_values(REPAIRED);
    assert!(is_from_file || stack.waiting().await == 0);
}

/// Returns the hidden messages, once it has seen that the stream cannot be resumed.
async fn kill_in_the_rewind(stack: &Stack) -> Received {
    let received = stack.kill_in(Step::Rewind, "").await;
    let refusal = stack.scripted("resume", 5).await.text();
    assert_has(&refusal, "under way or was interrupted");
    assert_has(&refusal, "redrive --replay");
    assert_has(&stack.scripted("status", 0).await.text(), "redrive --replay");
    stack.assert_values(UNREPAIRED);
    received
}

async fn killed_in_the_rewind_of_a_bucket() {
    let stack = paused_outage(Stack::with_bucket("kill-rewind").await).await;
    kill_in_the_rewind(&stack).await;
    stack.replay("").await;
    stack.assert_values(REPAIRED);
    assert_eq!(stack.waiting().await, 0);
}

/// Neither a repeat nor `resume` works while the messages are hidden, but a reset ends the pause.
async fn killed_in_the_rewind_of_a_queue() {
    let stack = paused_outage(Stack::with_queue("kill-rewind").await).await;
    let plan = stack.scripted("redrive --replay", 0).await.text();
    let (_, start) = plan.split_once("The replay starts at ").unwrap();
    let (start, _) = start.split_once(',').unwrap();
    let received = kill_in_the_rewind(&stack).await;
    assert_has(&stack.scripted(REPLAY, 5).await.text(), "are hidden");

    stack.scripted(&format!("reset --to {start} --rewind-only --apply"), 0).await;
    stack.resume().await;
    stack.assert_values(REPAIRED);
    received.show_again().await;
    stack.replay("").await;
    stack.assert_values(REPAIRED);
    assert_eq!(stack.waiting().await, 0);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn killed_replay_is_repeated_to_the_newest_values() {
    let queue = Stack::with_queue("kill-delivery").await;
    let fifo = Stack::with_queue("kill-deletion.fifo").await;
    let for_file = Stack::with_bucket("kill-file").await;
    tokio::join!(
        Box::pin(killed_in_the_rewind_of_a_bucket()),
        Box::pin(killed_in_the_rewind_of_a_queue()),
        Box::pin(killed_after_the_rewind(queue, Step::Delivery, false)),
        Box::pin(killed_after_the_rewind(fifo, Step::Deletion, false)),
        Box::pin(killed_after_the_rewind(for_file, Step::Delivery, true)),
    );
}

/// The reader catches up while the first call is on its way, so that call writes an old value after its replay.
async fn resumed_during_a_call(stack: Stack, is_from_file: bool, is_paused_again: bool) {
    let stack = paused_outage(stack).await;
    let mut line = REPLAY.to_owned();
    if is_from_file {
        stack.export().await;
        line += &format!(" --from {EXPORT}");
    }
    let gate = Gate::new();
    let call = stack.lambda.rule(Rule::on("Invoke").containing("Records").hold_request(&gate));
    let meanwhile = async {
        within("the redrive's call", call.hit(1)).await;
        stack.resume().await;
        if is_paused_again {
            stack.scripted("pause", 0).await;
        }
        gate.open();
    };
    let error = tokio::join!(stack.scripted(&line, 5), meanwhile).0.text();
    assert_has(&error, "may have brought OLD values back");
    assert_ne!(stack.database().values, last_values(REPAIRED));

    // For a file, the last line of help names the file with the rest.
    let help = help_lines(&error);
    stack.scripted(advised(help[0]), 0).await;
    stack.scripted(if is_from_file { advised(help[1]) } else { &line }, 0).await;
    stack.resume().await;
    stack.assert_values(REPAIRED);
}

async fn failed_in_each_step() {
    let stack = paused_outage(Stack::with_bucket("fail").await).await;
    let writes = Rule::on("UpdateItem").containing("shardId-000000000001");
    let denial = stack.world.dynamo_proxy.rule(writes.answer(Error::denied_dynamo("UpdateItem")));
    stack.scripted(REPLAY, 4).await;
    denial.remove();
    stack.scripted("resume", 5).await;

    stack.database().is_down = true;
    stack.scripted(REPLAY, 1).await;
    stack.database().is_down = false;
    let row = stack.world.dynamo.row(TABLE, STREAM).await.unwrap();
    assert_eq!(text(&row, "paused"), Some("paused"));
    stack.resume().await;
    stack.assert_values(REPAIRED);

    stack.replay("").await;
    stack.assert_values(REPAIRED);
    assert_eq!(stack.waiting().await, 0);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn failed_or_overtaken_replay_is_repeated_to_the_newest_values() {
    let queue = Stack::with_queue("resumed").await;
    let for_file = Stack::with_bucket("resumed-file").await;
    tokio::join!(
        Box::pin(failed_in_each_step()),
        Box::pin(resumed_during_a_call(queue, false, true)),
        Box::pin(resumed_during_a_call(for_file, true, false)),
    );
}
