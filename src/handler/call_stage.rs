//! How far a failed call had got. The tool's advice depends on that, and no retry does.

use super::HandlerError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallStage {
    /// The handler's program did not start, or its code did not load.
    Starting,
    /// The handler had not replied when the caller's own wait, which `LEASEHOLD_TARGET_TIMEOUT_MS` sets, ran out.
    Overdue,
    /// Lambda's API gave a server error that names no failure to start, so the function may be running.
    ServerError,
    /// The handler's program chose to exit instead of replying.
    Exited,
}

impl HandlerError {
    pub(crate) fn at_stage(mut self, stage: CallStage) -> Self {
        self.0.stage = Some(stage);
        self
    }

    /// Whether the handler may have seen the records. The error's kind cannot tell: a handler that reports an outage may
    /// have applied half of its batch by then.
    pub(crate) fn may_have_run(&self) -> bool {
        let is_refused = self.failed_request().is_some() && !self.is_unanswered();
        self.is_server_error() || (!is_refused && self.0.stage != Some(CallStage::Starting))
    }

    pub(crate) fn is_server_error(&self) -> bool {
        self.0.stage == Some(CallStage::ServerError)
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.0.stage == Some(CallStage::Overdue)
    }

    /// Whether the process of a program or a function chose to exit, as opposed to being killed.
    pub(crate) fn is_own_exit(&self) -> bool {
        self.0.stage == Some(CallStage::Exited) || super::text_is_own_exit(self.root_error())
    }
}
