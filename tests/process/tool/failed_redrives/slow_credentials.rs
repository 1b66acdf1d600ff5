//! A `credential_process` that is slow, as when it asks for a code.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;

use super::*;

const REPAIR: &str = "leasehold redrive --apply --unpark --out-of-order --yes";
const NOTE: &str = "waiting up to 120 s for the credential_process of the profile vault";

/// Each start gives new keys. Only the first is fast, and its keys expire at `FIRST_EXPIRY`.
const PROGRAM: &str = r#"
echo >> starts
start=$(($(wc -l < starts)))
expiry=$FIRST_EXPIRY
if [ "$start" -gt 1 ]; then sleep "$RENEWAL_SECONDS"; expiry=2999-01-01T00:00:00Z; fi
echo "{\"Version\":1,\"AccessKeyId\":\"AKIA$start\",\"SecretAccessKey\":\"secret\",\"Expiration\":\"$expiry\"}"
"#;

impl Incident {
    /// Two stored batches, and an operator whose renewals take so many `seconds`.
    async fn with_slow_renewals(seconds: u64) -> Self {
        let mut incident = Self::start(1).await;
        incident.store(&incident.batch(0, &[1, 2], &[]));
        incident.store(&incident.batch(0, &[3, 4], &[]));
        let config = incident.path("config");
        std::fs::write(&config, "[profile vault]\ncredential_process = sh program\n").unwrap();
        std::fs::write(incident.path("program"), PROGRAM).unwrap();
        incident.tool.0.retain(|(name, _)| !name.contains("ACCESS_KEY"));
        incident
            .with("AWS_CONFIG_FILE", config.to_str().unwrap())
            .with("AWS_PROFILE", "vault")
            .with("FIRST_EXPIRY", "2999-01-01T00:00:00Z")
            .with("RENEWAL_SECONDS", &seconds.to_string())
    }

    fn starts(&self) -> usize {
        self.read("starts").lines().count()
    }

    async fn assert_repairs_with_one_renewal(&self) {
        self.scripted_in_shell(REPAIR, 0).await;
        let printed = self.printed();
        assert_eq!(self.applied().await, [1, 2, 3, 4], "{printed}");
        assert_eq!((self.starts(), printed.matches(NOTE).count()), (2, 1), "{printed}");
    }

    /// The role's keys are always about to expire, so that each call assumes it again.
    async fn with_stream_role(self, rejects_first_call: bool) -> Self {
        let rejects = Arc::new(AtomicBool::new(rejects_first_call));
        let sts = Router::new().fallback(async move |_request: String| {
            if rejects.swap(false, Ordering::SeqCst) {
                let error = "<ErrorResponse><Error><Code>ExpiredToken</Code></Error></ErrorResponse>";
                return (StatusCode::FORBIDDEN, error).into_response();
            }
            "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>ASIA</AccessKeyId>\
             <SecretAccessKey>secret</SecretAccessKey><SessionToken>token</SessionToken>\
             <Expiration>2000-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>"
                .into_response()
        });
        self.with("AWS_ENDPOINT_URL_STS", &serve(sts).await)
            .with("LEASEHOLD_STREAM_ROLE_ARN", "arn:aws:iam::210987654321:role/reader")
    }
}

fn reject(action: &str, call: u64) -> Rule {
    Rule::on(action).nth(call).answer(Error::new(403, "ExpiredTokenException", "expired"))
}

#[tokio::test]
async fn repair_outlasts_the_renewal_of_expired_keys() {
    let incident =
        Incident::with_slow_renewals(8).await.with("FIRST_EXPIRY", "2000-01-01T00:00:00Z");
    incident.assert_repairs_with_one_renewal().await;
}

/// The renewal outlasts the redrive's retries of a call. The lease table's client learns only later that its keys are old.
#[tokio::test]
async fn keys_that_two_clients_find_rejected_are_renewed_once() {
    let incident = Incident::with_slow_renewals(20).await;
    incident.lambda.rule(reject("Invoke", 2));
    let pause = incident.world.dynamo_proxy.rule(reject("UpdateItem", 1));
    incident.assert_repairs_with_one_renewal().await;
    pause.hit(1).await;
}

#[tokio::test]
async fn commit_outlasts_a_renewal() {
    let incident =
        Incident::with_slow_renewals(20).await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    incident.world.dynamo_proxy.rule(reject("TransactWriteItems", 2));
    incident.assert_repairs_with_one_renewal().await;
}

/// All attempts of a call to the lease table take about 30 s.
#[tokio::test]
async fn pause_outlasts_a_renewal() {
    let incident = Incident::with_slow_renewals(35).await;
    incident.world.dynamo_proxy.rule(reject("UpdateItem", 1));
    incident.assert_repairs_with_one_renewal().await;
}

#[tokio::test]
async fn stream_role_reuses_the_loaded_keys() {
    for line in ["status", "tail --no-follow", "run --in-memory --no-follow -- cat"] {
        let incident = Incident::with_slow_renewals(8).await.with_stream_role(false).await;
        incident.scripted_in_shell(&format!("leasehold {line}"), 0).await;
        assert_eq!(incident.starts(), 1, "{line}");
    }
}

#[tokio::test]
async fn keys_that_sts_rejects_are_not_reused() {
    let incident = Incident::with_slow_renewals(0).await.with_stream_role(true).await;
    incident.scripted_in_shell("leasehold status", 0).await;
    assert_eq!(incident.starts(), 2);
}
