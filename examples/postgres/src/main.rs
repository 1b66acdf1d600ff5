//! A reader that stores orders in the database that `DATABASE_URL` names.

use anyhow::Context;
use leasehold::{lambda, with};
use postgres_orders::{pool, store};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // The database client uses rustls's default provider. If a dependency enables a second one, rustls cannot choose.
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.install_default().expect("no provider is installed yet");

    let url = std::env::var("DATABASE_URL").context("cannot read DATABASE_URL")?;
    let pool = pool(&url).context("cannot create a pool for DATABASE_URL")?;
    Ok(lambda::run(with(pool, store)).await?)
}
