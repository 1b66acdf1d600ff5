//! A Lambda function that applies every payment exactly once. It needs `LEASEHOLD_TRANSACTION_TABLES=balances`.

mod handler;

use leasehold::{lambda, with};

#[tokio::main]
async fn main() -> Result<(), leasehold::Error> {
    lambda::run(with(handler::TABLE, handler::handle)).await
}
