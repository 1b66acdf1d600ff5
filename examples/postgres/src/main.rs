//! A reader that stores orders in the database that `DATABASE_URL` names.

use anyhow::Context;
use leasehold::{lambda, with};
use postgres_orders::{pool, store};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("DATABASE_URL").context("cannot read DATABASE_URL")?;
    let pool = pool(&url).context("cannot create a pool for DATABASE_URL")?;
    Ok(lambda::run(with(pool, store)).await?)
}
