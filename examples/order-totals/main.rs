//! A Lambda function that keeps a view of a table. It needs `LEASEHOLD_STREAMS=dynamodb:orders` and
//! `LEASEHOLD_TRANSACTION_TABLES=totals`.

mod handler;

use leasehold::{lambda, with};

#[tokio::main]
async fn main() -> Result<(), leasehold::Error> {
    lambda::run(with(handler::TABLE, handler::handle)).await
}
