//! An example's Python code as a site's handler function.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::within;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::site::Site;
use crate::processes::{STREAM, TABLE};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
pub(super) const INTERPRETER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python");

pub(super) fn example(name: &str) -> PathBuf {
    Path::new(ROOT).join("examples").join(name)
}

pub(super) struct Python {
    pub(super) process: Arc<Function>,
    _target: Target,
}

impl Python {
    /// Replaces the site's handler by the function `handler` of this `file`. Needs a multi-threaded runtime.
    pub(super) async fn deploy(site: &mut Site, file: &Path, variables: &[(&str, &str)]) -> Self {
        let handler = format!("{}.handler", file.file_stem().unwrap().display());
        let process = Function::builder(INTERPRETER)
            .args(["-u", "-m", "awslambdaric", &handler])
            .envs(site.world.env(STREAM, TABLE))
            .env("PYTHONPATH", file.parent().unwrap().display().to_string())
            .envs(variables.iter().copied());
        let process = Arc::new(process.spawn().await);
        tokio::select! {
            _ = within("Python's start", process.cold_start()) => {}
            _ = process.wait() => panic!("Python exited: {}", process.output()),
        }

        let invoked = process.clone();
        let target = Target::start(move |event| {
            let outcome = within("Python's reply", invoked.invoke(Invocation::new(event)));
            Reply::ok(block_in_place(|| Handle::current().block_on(outcome)).unwrap())
        })
        .await;
        site.set("AWS_ENDPOINT_URL_LAMBDA", target.url());
        Self { process, _target: target }
    }
}
