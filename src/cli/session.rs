//! Builds the settings and AWS clients from options, the environment or a deployed function.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_smithy_types::retry::RetryConfig;
use aws_smithy_types::timeout::TimeoutConfig;

use super::deployed::{self, Deployed, StackFunction};
use super::global::GlobalArguments;
use super::text::progress;
use super::variables::{HANDLER, Lookup, ON_FAILURE, TARGET_TIMEOUT, drop_unused_invalid};
use crate::aws::reloading_credentials;
use crate::cli::operator::table::RawTable;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::config::{self, ConfigError, FunctionConfig, HandlerSetting, StreamRole};
use crate::destination::{DestinationArn, OnFailure};
use crate::environment;
use crate::environment::credentials::with_credentials;
use crate::environment::stream_role::aws_for_streams;
use crate::handler::FunctionName;
use crate::lease::{DynamoLeaseStore, LeaseStore, MemoryLeaseStore};
use crate::source::StreamName;
use crate::subscription::transactions::TransactionSettings;

/// The SDK's retries of the calls that only the tool makes.
const ATTEMPTS: u32 = 5;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

const STREAMS: &str = "LEASEHOLD_STREAMS";
const TABLE: &str = "LEASEHOLD_TABLE";
const ROLE: &str = "LEASEHOLD_STREAM_ROLE_ARN";
const EXTERNAL_ID: &str = "LEASEHOLD_STREAM_ROLE_EXTERNAL_ID";

/// The settings and clients that the commands use.
pub(super) struct Session {
    pub(super) aws: SdkConfig,
    /// The AWS configuration with the credentials of the stream role, if one is set.
    pub(super) aws_for_streams: SdkConfig,
    /// One for each stream.
    pub(super) contexts: Vec<StreamContext>,
    /// Empty if the command works without one.
    pub(super) lease_table: String,
    /// `Count` if none is set.
    pub(super) handler: HandlerSetting,
    pub(super) target_timeout: Option<Duration>,
    pub(super) destination: Option<DestinationArn>,
    /// The variables of the function, or else of this process.
    pub(super) variables: HashMap<String, String>,
    /// Whether the variables are those of a deployed function.
    pub(super) is_of_function: bool,
    pub(super) stack: StackFunction,
}

/// When a command needs a lease table.
#[derive(Clone, Copy)]
pub(super) enum TableNeed {
    Always,
    ForTransactions,
    None,
}

impl Session {
    /// `used` names the handler's and the destination's settings that must be valid for the command.
    pub(super) async fn open(
        global: &GlobalArguments,
        handler: &Option<String>,
        used: &[&str],
        table_need: TableNeed,
    ) -> Result<Self, ToolError> {
        let (aws, Deployed { mut variables, stack }) = match &global.function {
            Some(function) => {
                let aws = connect(global).await?;
                let deployed = deployed::find(&aws, function).await?;
                (Some(aws), deployed)
            }
            None => (None, undeployed()),
        };
        drop_unused_invalid(&mut variables, used);
        let needs_table = match table_need {
            TableNeed::Always => true,
            TableNeed::ForTransactions => TransactionSettings::of_variables(&variables).is_on(),
            TableNeed::None => false,
        };
        let (settings, lease_table) = settings(global, handler, needs_table, &variables)?;
        let aws = match aws {
            Some(aws) => aws,
            None => connect(global).await?,
        };
        let FunctionConfig { config, handler, target_timeout } = settings;
        let client = aws_sdk_dynamodb::Client::new(&aws);
        let store: Arc<dyn LeaseStore> = match lease_table.is_empty() {
            true => Arc::new(MemoryLeaseStore::new()),
            false => Arc::new(DynamoLeaseStore::new(client.clone(), &lease_table)),
        };
        let scan = Arc::new(RawTable { client, name: lease_table.clone() });
        let aws_for_streams = with_stream_role(config.stream_role.as_ref(), &aws).await?;
        let source = Arc::new(environment::source(&aws_for_streams));
        let contexts = config.subscriptions.iter().map(|subscription| StreamContext {
            store: store.clone(),
            scan: scan.clone(),
            source: source.clone(),
            stream: subscription.stream.clone(),
            namespace: subscription.read.namespace.clone(),
            is_previous: false,
            is_transactional: TransactionSettings::of_variables(&variables).is_on(),
        });
        let destination = match config.on_failure {
            Some(OnFailure::Destination(arn)) => Some(arn),
            Some(OnFailure::Discard) | None => None,
        };
        Ok(Self {
            aws,
            aws_for_streams,
            contexts: contexts.collect(),
            lease_table,
            handler,
            target_timeout,
            destination,
            variables,
            is_of_function: global.function.is_some(),
            stack,
        })
    }

    /// For a command that works on one stream.
    pub(super) fn context(&self) -> Result<&StreamContext, ToolError> {
        if let [only] = &self.contexts[..] {
            return Ok(only);
        }
        let names: Vec<_> = self.contexts.iter().map(|context| context.stream.name()).collect();
        let text = format!(
            "this command works on one stream: choose one of {} with --stream",
            names.join(", ")
        );
        Err(ToolError::new(Exit::Usage, text))
    }

    pub(super) fn table(&self, name: &str) -> RawTable {
        RawTable { client: aws_sdk_dynamodb::Client::new(&self.aws), name: name.to_owned() }
    }
}

/// The AWS configuration and the `LEASEHOLD_` variables, for the commands that need no lease table.
pub(super) struct Account {
    pub(super) aws: SdkConfig,
    /// The variables of the deployed function, or else of this process.
    pub(super) variables: HashMap<String, String>,
    pub(super) stack: StackFunction,
    /// The value of `--function`.
    function: Option<String>,
}

impl Account {
    pub(super) async fn open(global: &GlobalArguments) -> Result<Self, ToolError> {
        let aws = connect(global).await?;
        let Deployed { mut variables, stack } = match &global.function {
            Some(function) => deployed::find(&aws, function).await?,
            None => undeployed(),
        };
        variables.retain(|name, _| name.to_ascii_uppercase().starts_with("LEASEHOLD_"));
        Ok(Self { aws, variables, stack, function: global.function.clone() })
    }

    /// The chosen streams, or else the configured ones, in the form of `LEASEHOLD_STREAMS`.
    pub(super) fn streams(&self, chosen: Option<&String>) -> Result<String, ToolError> {
        match (chosen, self.variables.get(STREAMS)) {
            (Some(chosen), Some(configured)) => Ok(as_configured(chosen, configured)),
            (Some(streams), None) | (None, Some(streams)) => Ok(streams.clone()),
            (None, None) => {
                let is_reader = !self.variables.is_empty();
                Err(missing("stream", STREAMS, self.function.as_deref(), is_reader))
            }
        }
    }

    /// For a command that works on one stream.
    pub(super) fn only_stream(&self, chosen: Option<&String>) -> Result<StreamName, ToolError> {
        let streams = self.streams(chosen)?;
        let names: Vec<_> = streams.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
        let origin = if chosen.is_some() { "" } else { "LEASEHOLD_STREAMS: " };
        let stream = match names[..] {
            [only] => StreamName::parse(only).map_err(|error| format!("{origin}{error}")),
            _ => Err(format!("this command works on one stream, not on {streams:?}: name one")),
        };
        stream.map_err(|text| ToolError::new(Exit::Usage, text))
    }

    pub(super) async fn kinesis(&self) -> Result<aws_sdk_kinesis::Client, ToolError> {
        Ok(aws_sdk_kinesis::Client::new(&self.aws_for_streams().await?))
    }

    /// The configuration with the credentials of the stream role, if one is set.
    pub(super) async fn aws_for_streams(&self) -> Result<SdkConfig, ToolError> {
        let lookup = Lookup::new(&self.variables).with_variable(ROLE).with_variable(EXTERNAL_ID);
        let role = lookup.read(config::stream_role).map_err(usage_error)?;
        with_stream_role(role.as_ref(), &self.aws).await
    }
}

/// The variables of this process, in place of a function's.
fn undeployed() -> Deployed {
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    Deployed { variables, stack: StackFunction::default() }
}

/// `aws` with the credentials of the stream role, if one is set.
async fn with_stream_role(
    role: Option<&StreamRole>,
    aws: &SdkConfig,
) -> Result<SdkConfig, ToolError> {
    aws_for_streams(role, aws)
        .await
        .map_err(|error| ToolError::new(Exit::Denied, error.to_string()))
}

/// The settings that matter to the tool, checked as the function checks them, and the table. Others are not looked
/// at: the function may be of a later release.
fn settings(
    global: &GlobalArguments,
    handler: &Option<String>,
    needs_table: bool,
    variables: &HashMap<String, String>,
) -> Result<(FunctionConfig, String), ToolError> {
    let streams = match (&global.stream, variables.get(STREAMS)) {
        (Some(chosen), Some(configured)) => Some(as_configured(chosen, configured)),
        (chosen, _) => chosen.clone(),
    };
    let mut lookup = Lookup::new(variables)
        .with_flag("--stream", streams.as_deref(), STREAMS)
        .with_flag("--table", global.table.as_deref(), TABLE)
        .with_flag("--namespace", global.namespace.as_deref(), "LEASEHOLD_NAMESPACE")
        .with_default(HANDLER, "count")
        .with_flag("--handler", handler.as_deref(), HANDLER)
        .with_variable(ON_FAILURE)
        .with_variable(ROLE)
        .with_variable(EXTERNAL_ID);

    // The timeout is refused for any handler but a function, and `--handler` may have replaced the function.
    let handler = lookup.text(HANDLER).unwrap_or_default().trim();
    if handler.starts_with("lambda:") || handler.starts_with("arn:") {
        lookup = lookup.with_variable(TARGET_TIMEOUT);
    }

    let function = global.function.as_deref();
    let is_reader = variables.contains_key(STREAMS) || variables.contains_key(TABLE);
    if lookup.text(STREAMS).is_none() {
        return Err(missing("stream", STREAMS, function, is_reader));
    }
    if needs_table && lookup.text(TABLE).is_none() {
        return Err(naming_function(missing("table", TABLE, function, is_reader), global));
    }

    let table = lookup.text(TABLE).unwrap_or_default().trim().to_owned();
    let config = lookup.read_required(FunctionConfig::read).map_err(usage_error)?;
    Ok((config, table))
}

fn usage_error(error: ConfigError) -> ToolError {
    ToolError::new(Exit::Usage, error.to_string())
}

/// The error for a stream or a table that neither its option nor its `variable` gives. A `function` with no reader's
/// variables is usually the handler that a reader invokes.
fn missing(what: &str, variable: &str, function: Option<&str>, is_reader: bool) -> ToolError {
    let text = match function {
        None => format!("no {what} is given: use --{what}, --function or {variable}"),
        Some(function) if is_reader => {
            format!("function {function} has no {variable}: add --{what}")
        }
        Some(function) => format!(
            "function {function} is not a leasehold reader, since it has no {variable}: name the reader's stack or \
             function, not the handler that it invokes; a reader that is configured in code needs --stream and --table"
        ),
    };
    ToolError::new(Exit::Usage, text)
}

/// Extends the error for a missing table. A name without one is often that of a stack, given as the stream.
fn naming_function(error: ToolError, global: &GlobalArguments) -> ToolError {
    let may_be_function = |name: &&str| !name.contains([':', ',']) && global.function.is_none();
    let Some(name) = global.stream.as_deref().filter(may_be_function) else { return error };
    let text = format!(
        "no table is given: if {name} is a stack or a function, write --function {name}; if it is a stream, add \
         --table or set LEASEHOLD_TABLE"
    );
    ToolError::new(Exit::Usage, text)
}

/// Replaces each name by the ARN that it is configured with: alone, it would mean this account's and region's stream.
fn as_configured(chosen: &str, configured: &str) -> String {
    let streams = chosen.split(',').map(str::trim).map(|name| {
        let bare = StreamName::parse(name).ok().filter(|it| it.arn().is_none());
        let is_named = |text: &&str| {
            let arn = StreamName::parse(text).ok().filter(|it| it.arn().is_some());
            arn.zip(bare.as_ref()).is_some_and(|(arn, bare)| arn.may_be(bare))
        };
        let stream = configured.split(',').map(str::trim).find(is_named).unwrap_or(name);
        if stream != name {
            progress(format!("note: by LEASEHOLD_STREAMS, {name} is {stream}"));
        }
        stream
    });
    streams.collect::<Vec<_>>().join(",")
}

async fn connect(global: &GlobalArguments) -> Result<SdkConfig, ToolError> {
    let http = crate::sdk::http_client();
    let mut loader = aws_config::defaults(BehaviorVersion::latest())
        .http_client(http.clone())
        .retry_config(RetryConfig::standard().with_max_attempts(ATTEMPTS))
        .timeout_config(
            TimeoutConfig::builder().operation_attempt_timeout(ATTEMPT_TIMEOUT).build(),
        );
    if let Some(profile) = &global.profile {
        loader = loader.profile_name(profile);
    }
    let of_function = || FunctionName::parse(global.function.as_ref()?)?.region();
    if let Some(region) = global.region.as_deref().or_else(of_function) {
        loader = loader.region(Region::new(region.to_owned()));
    }
    if let Some(url) = &global.endpoint_url {
        loader = loader.endpoint_url(url);
    }
    let aws = loader.load().await;
    if aws.region().is_none() {
        let text = "no AWS region is given: use --region, AWS_REGION, or a --profile that exists and has one";
        return Err(ToolError::new(Exit::Usage, text));
    }
    let aws = with_credentials(aws, http, global.profile.clone()).await;
    aws.map(reloading_credentials)
        .map_err(|error| without_credentials(error.to_string(), global.profile.as_deref()))
}

/// Adds the remedy for a profile that must sign in. The SDK distinguishes these errors only by their text.
fn without_credentials(error: String, profile: Option<&str>) -> ToolError {
    const LOGIN: [&str; 2] = ["Login token", "login/cache"];
    const SSO: [&str; 3] = ["SSO token", "sso/cache", "UnauthorizedException"];
    let option = profile.map(|name| format!(" --profile {name}")).unwrap_or_default();
    let text = if LOGIN.iter().any(|sign| error.contains(sign)) {
        format!(
            "the session of `aws login` is missing or cannot be renewed: run `aws login{option}`, then repeat the \
             command ({error})"
        )
    } else if SSO.iter().any(|sign| error.contains(sign)) {
        format!(
            "the IAM Identity Center (SSO) session is missing or has expired: run `aws sso login{option}`, then \
             repeat the command"
        )
    } else {
        error
    };
    ToolError::new(Exit::Denied, text)
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    const ORDERS: &str = "arn:aws:kinesis:eu-west-1:111111111111:stream/orders";

    fn chosen(option: &str, configured: &str) -> Vec<String> {
        let command = GlobalArguments::augment_args(Command::new("tool"));
        let matches = command.get_matches_from(["tool", "--table", "leases", "--stream", option]);
        let global = GlobalArguments::from_arg_matches(&matches).unwrap();
        let variables = HashMap::from([(STREAMS.to_owned(), configured.to_owned())]);
        let subscriptions =
            settings(&global, &None, true, &variables).unwrap().0.config.subscriptions;
        let streams = subscriptions.iter().map(|subscription| &subscription.stream);
        streams.map(|stream| stream.arn().unwrap_or(stream.name()).to_owned()).collect()
    }

    #[test]
    fn a_name_chooses_the_configured_stream_even_in_another_account() {
        let configured = format!("clicks, {ORDERS}");
        assert_eq!(chosen("orders", &configured), [ORDERS]);
        assert_eq!(chosen("clicks, orders,order", &configured), ["clicks", ORDERS, "order"]);
    }

    #[test]
    fn an_arn_is_taken_as_given_and_a_malformed_variable_is_no_obstacle() {
        let other = ORDERS.replace("eu-west-1", "us-east-1");
        assert_eq!(chosen(&other, ORDERS), [other]);
        assert_eq!(chosen("orders", "a/b,,"), ["orders"]);
    }
}
