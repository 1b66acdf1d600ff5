//! An in-process DynamoDB: dynoxide, served on loopback.

use std::collections::{BTreeMap, HashMap};

use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::operation::create_table::builders::CreateTableFluentBuilder;
use aws_sdk_dynamodb::types::{
    AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType,
    ScalarAttributeType, StreamSpecification, StreamViewType,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::client;
use crate::server;

/// The key attribute of a lease table.
pub const KEY: &str = "lease_key";

/// A row's attributes by name, including the key.
pub type Row = HashMap<String, AttributeValue>;

/// How a [`Dynamo`] is set up.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The port to listen on; any free one if absent.
    pub port: Option<u16>,
}

impl Options {
    /// Listens on a given port.
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }
}

/// A DynamoDB that starts empty, and stops when dropped once its requests in progress have
/// finished.
///
/// The helper methods bypass any proxy, and panic if a call fails.
#[derive(Debug)]
pub struct Dynamo {
    url: String,
    client: Client,
    _stop: DropGuard,
}

impl Dynamo {
    /// Starts the service.
    ///
    /// # Panics
    /// If the port is in use.
    pub async fn start(options: Options) -> Self {
        let listener = server::listen(options.port).await;
        let url =
            format!("http://{}", listener.local_addr().expect("a bound socket has an address"));
        let database = dynoxide::Database::memory().expect("a database in memory");
        let stop = CancellationToken::new();
        // dynoxide's router is private, so our `Server` cannot serve it.
        let stopped = stop.clone().cancelled_owned();
        tokio::spawn(dynoxide::server::serve_with_shutdown(listener, database, stopped));
        let client = client::dynamo(&url);
        Self { url, client, _stop: stop.drop_guard() }
    }

    /// `http://127.0.0.1:port`.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// A client that bypasses any proxy.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Creates a lease table, whose string hash key is [`KEY`].
    ///
    /// # Panics
    /// If the call fails.
    pub async fn create_lease_table(&self, table: &str) {
        self.create_table(table, KEY, None).await;
    }

    /// Creates a table with any string hash key, and optionally a string sort key.
    ///
    /// # Panics
    /// If the call fails.
    pub async fn create_table(&self, table: &str, hash: &str, sort: Option<&str>) {
        self.creation(table, hash, sort).send().await.expect("create the table");
    }

    /// Creates a table with a string hash key, and a stream of new and old images.
    ///
    /// # Panics
    /// If the call fails.
    pub async fn create_table_with_stream(&self, table: &str, hash: &str) {
        let stream = StreamSpecification::builder().stream_enabled(true);
        let stream = stream.stream_view_type(StreamViewType::NewAndOldImages).build();
        let request =
            self.creation(table, hash, None).stream_specification(stream.expect("a stream"));
        request.send().await.expect("create the table");
    }

    fn creation(&self, table: &str, hash: &str, sort: Option<&str>) -> CreateTableFluentBuilder {
        let mut request =
            self.client.create_table().table_name(table).billing_mode(BillingMode::PayPerRequest);
        for (name, kind) in [(Some(hash), KeyType::Hash), (sort, KeyType::Range)] {
            let Some(name) = name else { continue };
            let definition = AttributeDefinition::builder().attribute_name(name);
            let definition =
                definition.attribute_type(ScalarAttributeType::S).build().expect("a definition");
            let key = KeySchemaElement::builder()
                .attribute_name(name)
                .key_type(kind)
                .build()
                .expect("a key");
            request = request.attribute_definitions(definition).key_schema(key);
        }
        request
    }

    /// Every item of a table with any key.
    ///
    /// # Panics
    /// If there is no such table.
    pub async fn items(&self, table: &str) -> Vec<Row> {
        let scan = self
            .client
            .scan()
            .table_name(table)
            .consistent_read(true)
            .into_paginator()
            .items()
            .send();
        scan.try_collect().await.expect("scan the table")
    }

    /// Creates or replaces these items.
    ///
    /// # Panics
    /// If there is no such table.
    pub async fn put_items(&self, table: &str, items: &[Row]) {
        for item in items {
            let request = self.client.put_item().table_name(table).set_item(Some(item.clone()));
            request.send().await.expect("write the item");
        }
    }

    /// Every row of a lease table by its key.
    ///
    /// # Panics
    /// If there is no such table.
    pub async fn rows(&self, table: &str) -> BTreeMap<String, Row> {
        let keyed = |row: Row| {
            let key = row[KEY].as_s().expect("a string key").clone();
            (key, row)
        };
        self.items(table).await.into_iter().map(keyed).collect()
    }

    /// One row.
    ///
    /// # Panics
    /// If there is no such table.
    pub async fn row(&self, table: &str, key: &str) -> Option<Row> {
        let request = self.client.get_item().table_name(table).consistent_read(true);
        request.key(KEY, AttributeValue::S(key.to_owned())).send().await.expect("read the row").item
    }

    /// Creates or replaces the row `key`.
    ///
    /// # Panics
    /// If there is no such table.
    pub async fn put_row(&self, table: &str, key: &str, mut row: Row) {
        row.insert(KEY.to_owned(), AttributeValue::S(key.to_owned()));
        self.put_items(table, &[row]).await;
    }

    /// Deletes a row, if it exists.
    ///
    /// # Panics
    /// If there is no such table.
    pub async fn delete_row(&self, table: &str, key: &str) {
        let request = self.client.delete_item().table_name(table);
        request.key(KEY, AttributeValue::S(key.to_owned())).send().await.expect("delete the row");
    }
}
