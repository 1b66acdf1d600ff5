//! The reader, the example `service` and the tool, with AWS profile files as people save them.
#![cfg(feature = "cli")]

use std::path::{Path, PathBuf};

use aws_sdk_kinesis::config::ProvideCredentials;
use leasehold::Environment;
use leasehold_testkit::World;
use leasehold_testkit::function::Builder;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::within;
use tempfile::TempDir;

use crate::processes::{BINARY, LONG_MARGIN, STREAM, TABLE, example_binary, final_output, world};

const TOOL: &str = env!("CARGO_BIN_EXE_leasehold");
const PROGRAM: &str = "PROFILES_TEST_PROGRAM";

/// In lower case, because the SDK quotes a malformed name so.
const SECRET: &str = "hunter2hunter2";
const CONFIG: &str = "[profile prod]\nregion = us-east-1\n";
const KEYS: &str = "[prod]\naws_access_key_id = AKIA\naws_secret_access_key = hunter2hunter2\n";

const KEY_VARIABLES: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const REGION_VARIABLES: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

/// Whether a program has done its work, and all that it has printed.
#[derive(Debug)]
struct Outcome {
    has_worked: bool,
    output: String,
}

/// A machine on which the profile `prod` is selected, and gives the region and the keys.
struct Machine<'a> {
    world: &'a World,
    home: TempDir,
    unset: Vec<&'static str>,
    variables: Vec<(&'static str, &'static str)>,
}

impl<'a> Machine<'a> {
    fn new(world: &'a World, config: impl AsRef<[u8]>, credentials: impl AsRef<[u8]>) -> Self {
        let machine = Self {
            world,
            home: tempfile::tempdir().unwrap(),
            unset: [KEY_VARIABLES, REGION_VARIABLES].concat(),
            variables: vec![("AWS_PROFILE", "prod"), ("RUST_LOG", "trace")],
        };
        std::fs::create_dir(machine.file("")).unwrap();
        std::fs::write(machine.file("config"), config).unwrap();
        std::fs::write(machine.file("credentials"), credentials).unwrap();
        machine
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(".aws").join(name)
    }

    fn with(mut self, name: &'static str, value: &'static str) -> Self {
        self.variables.push((name, value));
        self
    }

    fn without(mut self, name: &'static str) -> Self {
        self.unset.push(name);
        self
    }

    /// Keeps these of the testkit's variables.
    fn keeping(mut self, names: [&str; 2]) -> Self {
        self.unset.retain(|name| !names.contains(name));
        self
    }

    /// Starts the program through `env`, because the testkit cannot unset a variable.
    fn program(&self, binary: &Path) -> Builder {
        self.world
            .function("env", STREAM, TABLE)
            .args(self.unset.iter().flat_map(|name| ["-u", name]))
            .args([binary.to_str().unwrap()])
            .env("HOME", self.home.path().to_str().unwrap())
            // For STS. Nothing listens there.
            .env("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
            .envs([LONG_MARGIN, ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")])
            .envs(self.variables.clone())
    }

    async fn reader(&self) -> Outcome {
        let reader = self.program(BINARY.as_ref()).env("LEASEHOLD_HANDLER", "count").spawn().await;
        let result = reader.invoke(Invocation::default()).await;
        let output = format!("{result:?}\n{}", final_output(&reader).await);
        Outcome { has_worked: result.is_ok(), output }
    }

    async fn service(&self) -> Outcome {
        let binary = example_binary("service");
        run_to_end(self.program(&binary).env("HEALTH_ADDRESS", "127.0.0.1:0")).await
    }

    async fn tool(&self, arguments: &str) -> Outcome {
        run_to_end(self.program(TOOL.as_ref()).args(arguments.split(' '))).await
    }

    /// One after the other, because they would take each other's leases.
    async fn all(&self) -> [Outcome; 3] {
        [self.reader().await, self.service().await, self.tool("status").await]
    }

    async fn assert_all_work(&self) {
        for outcome in self.all().await {
            assert!(outcome.has_worked, "{}", outcome.output);
        }
    }

    async fn assert_all_fail_with(&self, advice: &str) {
        for Outcome { has_worked, output } in self.all().await {
            assert!(!has_worked && output.contains(advice), "no {advice:?} in: {output}");
        }
    }
}

async fn run_to_end(program: Builder) -> Outcome {
    let process = program.spawn().await;
    let has_worked = within("its end", process.wait()).await.success();
    Outcome { has_worked, output: process.output() }
}

/// As Windows PowerShell saves a file.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn assert_keeps_the_secret(output: &str) {
    // A list of bytes, of which every other one may be 0.
    let bytes = Vec::from_iter(SECRET.bytes().map(|byte| byte.to_string())).join(", ");
    assert!(!output.contains(SECRET) && !output.replace(" 0,", "").contains(&bytes), "{output}");
}

#[tokio::test]
async fn a_file_in_another_encoding_is_named_but_not_quoted() {
    let world = world(1).await;
    let latin1 = [b"# caf\xE9\n", KEYS.as_bytes()].concat();
    let marked = format!("\u{feff}{KEYS}").into_bytes();
    for credentials in [utf16(KEYS), latin1, marked] {
        let machine = Machine::new(&world, CONFIG, credentials);
        let advice = format!("save {} as UTF-8", machine.file("credentials").display());
        for Outcome { has_worked, output } in machine.all().await {
            assert_keeps_the_secret(&output);
            assert!(!has_worked && output.contains(&advice), "{output}");
        }
    }
}

#[tokio::test]
async fn no_program_shows_the_secret_of_a_malformed_line() {
    let world = world(1).await;
    let role = "role_arn = arn:aws:iam::123456789012:role/admin";
    let role = format!("{CONFIG}{role}\nsource_profile = base\n");
    let indented = format!("  # the old secret: {SECRET}\n");
    let after_id = KEYS.replace("AKIA\n", &format!("AKIA\n{indented}"));
    // Each case has words of the reader's output, to show that it has reached the line.
    for (config, credentials, words) in [
        (CONFIG.to_owned(), format!("{KEYS}aws_session_token: {SECRET}==\n"), "malformed line"),
        (
            format!("{CONFIG}[profle other]\naws_secret_access_key = {SECRET}\n"),
            KEYS.to_owned(),
            "malformed line",
        ),
        (CONFIG.to_owned(), after_id.clone(), "loaded base credentials"),
        (format!("{CONFIG}{indented}"), KEYS.to_owned(), "follows region"),
        (
            format!("{CONFIG}retry_mode = standard\n{indented}"),
            KEYS.to_owned(),
            "follows retry_mode",
        ),
        (format!("{CONFIG}use_fips_endpoint = false\n{indented}"), KEYS.to_owned(), "FIPS setting"),
        (format!("{role}{indented}"), String::new(), "follows source_profile"),
        (role.clone(), after_id.replace("prod", "base"), "follows aws_access_key_id"),
        (
            role.replace("admin\n", &format!("admin\n{indented}")),
            KEYS.replace("prod", "base"),
            "follows role_arn",
        ),
    ] {
        let outcomes = Machine::new(&world, config, credentials).all().await;
        assert!(outcomes[0].output.contains(words), "no {words:?} in: {}", outcomes[0].output);
        for outcome in outcomes {
            assert_keeps_the_secret(&outcome.output);
        }
    }
}

#[tokio::test]
async fn an_unreadable_file_is_named_also_for_a_profile_with_mfa() {
    let world = world(1).await;
    let machine = Machine::new(&world, format!("{CONFIG}mfa_serial = 1\n"), KEYS);
    let machine = machine.with("AWS_SHARED_CREDENTIALS_FILE", "~/.aws");
    machine.assert_all_fail_with(".aws cannot be read: Is a directory").await;
}

#[tokio::test]
async fn the_region_may_come_from_a_pipe() {
    let world = world(1).await;
    let machine = Machine::new(&world, CONFIG, KEYS).keeping(KEY_VARIABLES);
    let script = r#"cat ~/.aws/config | AWS_CONFIG_FILE=/dev/stdin "$0""#;
    let service = example_binary("service");
    let program = machine.program("sh".as_ref()).args(["-c", script, service.to_str().unwrap()]);
    let Outcome { has_worked, output } =
        run_to_end(program.env("HEALTH_ADDRESS", "127.0.0.1:0")).await;
    assert!(has_worked, "{output}");
}

#[tokio::test]
async fn the_reader_names_a_file_that_it_can_do_without() {
    let world = world(1).await;
    let machine = |credentials| {
        let machine = Machine::new(&world, "[prod]\n", credentials).with("RUST_LOG", "warn");
        machine.keeping(KEY_VARIABLES).keeping(REGION_VARIABLES)
    };
    let missing = machine(Vec::new()).with("AWS_SHARED_CREDENTIALS_FILE", "/nowhere/keys");
    // Unlike a file's mode, this also stops root.
    let unreadable = machine(Vec::new()).with("AWS_SHARED_CREDENTIALS_FILE", "~/.aws");
    for (machine, path, cause) in [
        (missing, "/nowhere/keys", "not found"),
        (unreadable, "~/.aws", "Is a directory"),
        (machine(utf16(KEYS)), ".aws/credentials", "not UTF-8"),
    ] {
        let Outcome { has_worked, output } = machine.reader().await;
        assert!(has_worked, "{output}");
        assert!(output.lines().any(|it| it.contains(path) && it.contains(cause)), "{output}");
        assert!(output.contains("profile [prod] ignored"), "{output}");
        assert_keeps_the_secret(&output);
    }
}

#[tokio::test]
async fn a_syntax_error_names_the_file_and_the_line() {
    let world = world(1).await;
    let config = format!("{CONFIG}[profile other]\n  region = eu-west-1\n");
    let machine = Machine::new(&world, config, KEYS);
    let place = format!("{} on line 4", machine.file("config").display());
    let advice = format!("no profile can be read (error parsing {place}");
    machine.assert_all_fail_with(&advice).await;

    let machine = machine.keeping(REGION_VARIABLES);
    machine.assert_all_fail_with(&advice).await;
    let named = machine.tool("status --profile prod").await.output;
    assert!(named.contains(&advice) && !named.contains("does not exist"), "{named}");

    machine.keeping(KEY_VARIABLES).assert_all_work().await;
}

#[tokio::test]
async fn an_indented_comment_is_named_only_if_it_spoils_a_value_in_use() {
    let world = world(1).await;
    let comment = "  # for production\n";

    let machine = Machine::new(&world, format!("{CONFIG}{comment}"), KEYS);
    machine.assert_all_fail_with("an indented line follows region in the profile prod").await;
    machine.keeping(REGION_VARIABLES).assert_all_work().await;

    let harmless = format!("{CONFIG}output = json\n{comment}s3 =\n  addressing_style = path\n");
    Machine::new(&world, harmless, KEYS).assert_all_work().await;
}

#[tokio::test]
async fn the_retry_mode_legacy_works() {
    let world = world(1).await;
    Machine::new(&world, format!("{CONFIG}retry_mode = legacy\n"), KEYS).assert_all_work().await;
}

#[tokio::test]
async fn invalid_retries_are_an_error_and_no_panic() {
    let world = world(1).await;
    for (setting, advice) in [
        ("retry_mode = standart", "must be standard, adaptive or legacy"),
        ("max_attempts = 0", "must be a positive integer"),
        ("max_attempts = 4\n  # enough", "an indented line follows max_attempts"),
    ] {
        let output =
            Machine::new(&world, format!("{CONFIG}{setting}\n"), KEYS).reader().await.output;
        assert!(output.contains(advice) && !output.contains("panicked"), "{output}");
    }
}

/// Returns the retries and the keys of a handler's clients. They belong to a process, so this restarts the current test,
/// which must begin with [`has_run_as_program`].
async fn handlers_settings(machine: &Machine<'_>) -> String {
    let test = std::thread::current().name().unwrap().to_owned();
    let program = machine.program(&std::env::current_exe().unwrap()).env(PROGRAM, "");
    run_to_end(program.args([&test, "--exact", "--nocapture"])).await.output
}

async fn has_run_as_program() -> bool {
    if std::env::var_os(PROGRAM).is_none() {
        return false;
    }
    let environment = Environment::load().await.unwrap();
    let aws = environment.aws_for_handlers();
    let retries = aws.retry_config().unwrap();
    let keys = aws.credentials_provider().unwrap().provide_credentials().await.unwrap();
    println!("{:?} with {} attempts", retries.mode(), retries.max_attempts());
    println!("{:?}", (keys.access_key_id(), keys.secret_access_key(), keys.session_token()));
    true
}

#[tokio::test]
async fn an_indented_comment_is_no_part_of_a_key() {
    if has_run_as_program().await {
        return;
    }
    let world = world(1).await;
    let credentials = "[prod]\naws_access_key_id = a\n  # one\naws_secret_access_key = b\n  # two\n\
                       aws_session_token = c\n  ; three\n";
    let output = handlers_settings(&Machine::new(&world, CONFIG, credentials)).await;
    assert!(output.contains(r#"("a", "b", Some("c"))"#), "{output}");
}

#[tokio::test]
async fn a_handlers_clients_keep_their_attempts() {
    if has_run_as_program().await {
        return;
    }
    let world = world(1).await;
    for (settings, variable, expected) in [
        ("retry_mode = legacy", ("AWS_MAX_ATTEMPTS", ""), "Standard with 3"),
        ("retry_mode = legacy\nmax_attempts = 7", ("AWS_RETRY_MODE", ""), "Standard with 7"),
        ("retry_mode = legacy\nmax_attempts = 7", ("AWS_MAX_ATTEMPTS", "9"), "Standard with 9"),
        ("max_attempts = 7", ("AWS_RETRY_MODE", "Legacy"), "Standard with 7"),
        (
            "retry_mode = legacy\nmax_attempts = 7",
            ("AWS_RETRY_MODE", "adaptive"),
            "Adaptive with 7",
        ),
    ] {
        let machine = Machine::new(&world, format!("{CONFIG}{settings}\n"), KEYS);
        let output = handlers_settings(&machine.with(variable.0, variable.1)).await;
        assert!(output.contains(expected), "{settings} with {variable:?}: {output}");
    }
}

#[tokio::test]
async fn default_profile_variable_is_refused_only_if_it_would_matter() {
    let world = world(1).await;
    // The profile `other` does not exist, so the command works only with the default one.
    let machine = || {
        let config = format!("{CONFIG}{}", CONFIG.replace("prod", "default"));
        let credentials = format!("{KEYS}{}", KEYS.replace("prod", "default"));
        Machine::new(&world, config, credentials).with("AWS_DEFAULT_PROFILE", "other")
    };
    let alone = || machine().without("AWS_PROFILE");
    for (machine, arguments, code) in [
        (alone(), "pause", 2),
        (alone(), "streams --json", 2),
        (alone().with("AWS_CONFIG_FILE", "/nowhere"), "status", 2),
        (alone().keeping(["AWS_ACCESS_KEY_ID", "AWS_REGION"]), "status", 2),
        (alone().keeping(KEY_VARIABLES), "status", 2),
        (alone().keeping(REGION_VARIABLES), "status", 2),
        (alone().keeping(KEY_VARIABLES).keeping(REGION_VARIABLES), "status", 0),
        (alone().keeping(KEY_VARIABLES), "status --region us-east-1", 0),
        (alone(), "status --profile prod", 0),
        (machine(), "status", 0),
        (alone().with("AWS_DEFAULT_PROFILE", "default"), "status", 0),
        (alone().with("AWS_DEFAULT_PROFILE", ""), "status", 0),
    ] {
        let tool = machine.program(TOOL.as_ref()).args(arguments.split(' ')).spawn().await;
        let status = within("its end", tool.wait()).await;
        assert_eq!(status.code(), Some(code), "{arguments}: {}", tool.output());
        assert_eq!(tool.stderr().contains("AWS_DEFAULT_PROFILE"), code == 2, "{}", tool.output());
    }
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn put_reaches_only_the_account_of_the_default_profile_variable() {
    let (default, prod) = (world(1).await, world(1).await);
    let profile = |name, account: &World| {
        format!("{}endpoint_url = {}\n", CONFIG.replace("prod", name), account.kinesis_proxy.url())
    };
    let config = profile("default", &default) + &profile("prod", &prod);
    let credentials = format!("{KEYS}{}", KEYS.replace("prod", "default"));
    // Each profile names its own stand-in.
    let machine = || {
        Machine::new(&default, &config, &credentials)
            .without("AWS_ENDPOINT_URL")
            .without("AWS_ENDPOINT_URL_KINESIS")
            .with("AWS_DEFAULT_PROFILE", "prod")
    };

    let refused = machine().without("AWS_PROFILE").tool("put orders --data a").await;
    assert!(!refused.has_worked && refused.output.contains("set AWS_PROFILE=prod"), "{refused:?}");
    let advised = machine().with("AWS_PROFILE", "prod").tool("put orders --data a").await;
    assert!(advised.has_worked, "{advised:?}");

    let tail = "tail orders --since trim_horizon --no-follow --json --profile";
    for (name, records) in [("default", 0), ("prod", 1)] {
        let tailed = machine().tool(&format!("{tail} {name}")).await;
        assert!(tailed.has_worked, "{tailed:?}");
        assert_eq!(tailed.output.matches(r#""text":"a""#).count(), records, "{tailed:?}");
    }
}
