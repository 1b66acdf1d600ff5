//! What a command or a failed run tells the operator about the next step. Each printed command is run.
