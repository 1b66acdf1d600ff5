//! An operator follows each line of the guard's help to its end (§redrive-not-overtaken).

use super::*;

const WITHOUT_REPLAY: &str = "Repair without a replay";

/// Follows the advice of one command after another, and notices if that leads in a circle.
struct Operator {
    stack: Stack,
    /// The lines of help that the last command has printed.
    help: Vec<String>,
    /// The redrives that have failed since the stream was last paused.
    failed: Vec<String>,
}

impl Operator {
    /// The guard has stopped a plain redrive, as the dry run has predicted.
    async fn stopped_by(stack: Stack, refusal: &str) -> Self {
        let mut operator = Self { stack, help: Vec::new(), failed: Vec::new() };
        operator.meet_guard(refusal).await;
        operator
    }

    /// Like [`Self::stopped_by`], after the operator has followed the advice to pause.
    async fn in_the_pause(stack: Stack) -> Self {
        let mut operator = Self::stopped_by(stack, NOT_PAUSED).await;
        operator.pause().await;
        operator.meet_guard(GONE_PAST).await;
        assert_eq!(operator.help.len(), 4);
        operator
    }

    async fn meet_guard(&mut self, refusal: &str) {
        let dry_run = self.stack.scripted("redrive", 0).await.text();
        assert_has(&dry_run, &format!("--apply would be refused: {refusal}"));
        assert_has(&self.agree_to("redrive --apply", 5).await, refusal);
        assert_eq!(help_lines(&dry_run), self.help);
    }

    async fn pause(&mut self) {
        assert_has(&self.help[1], "and repeat this command");
        assert_eq!(advised(&self.help[1]), "pause --wait");
        self.stack.scripted("pause --wait", 0).await;
        self.failed.clear();
    }

    async fn agree_to(&mut self, line: &str, code: i32) -> String {
        assert!(!self.failed.iter().any(|it| it == line), "{line} again, after {:?}", self.failed);
        let screen = self.stack.agreeing(line, code).await.stderr;
        self.help = help_lines(&screen).into_iter().map(str::to_owned).collect();
        if code != 0 {
            self.failed.push(line.to_owned());
        }
        screen
    }

    /// Types the command of the line of help with this index, which must be for this `case`.
    async fn follow(&mut self, index: usize, case: &str, code: i32) {
        let help = self.help[index].clone();
        assert_has(&help, case);
        self.agree_to(advised(&help), code).await;
    }

    /// Follows the section of the manual that this line of `help` names. The editor applies this `script` of sed.
    async fn repair_without_a_replay(&mut self, help: &str, script: &str) {
        const REDRIVE: &str = "redrive --edit --apply --out-of-order";
        assert_has(help, &format!("follow {WITHOUT_REPLAY:?} in docs/repairs.md"));
        let page = include_str!("../../../../docs/repairs.md");
        let (_, section) = page.split_once(&format!("# {WITHOUT_REPLAY}\n")).unwrap();
        assert_has(section.split("\n#").next().unwrap(), REDRIVE);

        self.stack.scripted("pause --wait", 0).await;
        self.stack.edit_with(script);
        self.agree_to(REDRIVE, 0).await;
        self.stack.resume().await;
    }

    async fn assert_ends_with(&self, values: &[&str]) {
        self.stack.assert_values(values);
        assert_eq!(self.stack.waiting().await, 0);
    }

    /// A handler that counts must have had each change, in any order. A run that loses a lease may repeat some.
    async fn assert_has_had(&self, changes: &[&str]) {
        let mut log = self.stack.database().log.clone();
        log.sort();
        log.dedup();
        assert_eq!(log, changes);
        assert_eq!(self.stack.waiting().await, 0);
    }
}

async fn outage(stack: Stack) -> Stack {
    stack.have_outage().await;
    stack
}

/// After the outage, the last change of `m` is malformed, and so is an overtaken one of `n`.
async fn outage_with_malformed_records(stack: Stack) -> Stack {
    stack.have_outage().await;
    stack.handle(&["m=1", "m=2?", "n=1?", "n=2"]).await;
    stack
}

const CORRECTED: &[&str] = &["a=2", "b=2", "c=1", "m=2", "n=2"];

/// Drops the overtaken changes, and corrects the others.
const DROP_OR_CORRECT: &str = "/[abn]=1/d;s/?$//";

async fn counting_handler_needs_no_pause() {
    let stack = outage(Stack::with_queue("counts").await).await;
    let mut operator = Operator::stopped_by(stack, NOT_PAUSED).await;
    assert_eq!(operator.help.len(), 2);
    operator.follow(0, "only counts or appends", 0).await;
    operator.assert_has_had(&["a=1", "a=2", "b=1", "b=2", "c=1"]).await;
}

async fn pause_is_enough_if_nothing_has_followed() {
    let stack = Stack::with_bucket("last").await;
    stack.give_up(&["a=1"]).await;
    let mut operator = Operator::stopped_by(stack, NOT_PAUSED).await;
    operator.pause().await;
    operator.stack.put(&["a=2"]).await;
    operator.agree_to("redrive --apply", 0).await;
    operator.stack.resume().await;
    operator.assert_ends_with(&["a=2"]).await;
    operator.assert_has_had(&["a=1", "a=2"]).await;
}

async fn upserting_handler_gets_a_replay() {
    let stack = outage(Stack::with_queue("upserts.fifo").await).await;
    let mut operator = Operator::in_the_pause(stack).await;
    let (_, start) = operator.help[1].rsplit_once(" since ").unwrap();
    let plan = operator.stack.scripted("redrive --replay", 0).await.text();
    assert_has(&plan, &format!("The replay starts at {start},"));

    operator.follow(1, "only upserts or deletes", 0).await;
    operator.stack.resume().await;
    operator.assert_ends_with(REPAIRED).await;
}

async fn unknown_handler_keeps_its_records() {
    let stack = outage(Stack::with_bucket("unknown").await).await;
    let operator = Operator::in_the_pause(stack).await;
    assert_has(&operator.help[3], "if you do not know how the handler writes, resume");
    operator.stack.resume().await;
    operator.stack.assert_values(UNREPAIRED);
    assert_eq!(operator.stack.waiting().await, 3);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn help_leads_to_an_end_with_valid_records() {
    tokio::join!(
        Box::pin(counting_handler_needs_no_pause()),
        Box::pin(pause_is_enough_if_nothing_has_followed()),
        Box::pin(upserting_handler_gets_a_replay()),
        Box::pin(unknown_handler_keeps_its_records()),
    );
}

async fn counting_handler_gets_corrections() {
    let stack = outage_with_malformed_records(Stack::with_bucket("counts-wrong").await).await;
    let mut operator = Operator::in_the_pause(stack).await;
    operator.follow(0, "only counts or appends", 1).await;
    operator.stack.edit_with("s/?$//");
    operator.follow(0, "if a record is wrong", 0).await;
    let all = ["a=1", "a=2", "b=1", "b=2", "c=1", "m=1", "m=2", "n=1", "n=2"];
    operator.assert_has_had(&all).await;
}

/// The operator cannot know beforehand that a record is malformed.
async fn replay_is_not_repeated_for_malformed_records(stack: Stack) {
    let mut operator = Operator::in_the_pause(outage_with_malformed_records(stack).await).await;
    operator.follow(1, "only upserts or deletes", 1).await;
    operator.follow(0, "if a record is wrong", 1).await;
    let last_help = operator.help[0].clone();
    operator.follow(0, "if those records are malformed, do not replay again", 0).await;
    assert!(!operator.stack.is_paused().await);
    operator.stack.tick().await;

    operator.repair_without_a_replay(&last_help, DROP_OR_CORRECT).await;
    operator.assert_ends_with(CORRECTED).await;
}

async fn other_handler_is_repaired_without_a_replay() {
    let stack = outage_with_malformed_records(Stack::with_queue("other").await).await;
    let mut operator = Operator::in_the_pause(stack).await;
    let help = operator.help[2].clone();
    assert_has(&help, "for any other handler");
    operator.repair_without_a_replay(&help, DROP_OR_CORRECT).await;
    operator.assert_ends_with(CORRECTED).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn help_leads_to_an_end_with_malformed_records() {
    let queue = Stack::with_queue("replay-wrong").await;
    let bucket = Stack::with_bucket("replay-wrong").await;
    tokio::join!(
        Box::pin(counting_handler_gets_corrections()),
        Box::pin(replay_is_not_repeated_for_malformed_records(queue)),
        Box::pin(replay_is_not_repeated_for_malformed_records(bucket)),
        Box::pin(other_handler_is_repaired_without_a_replay()),
    );
}
