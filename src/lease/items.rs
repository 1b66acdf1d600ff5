//! Identifies the items that a handler's writes are for.

use std::collections::{BTreeSet, HashMap};

use super::Writes;

/// A digest of an item's table and key. Two items rarely share one, so it may decide waits but never results.
pub(crate) type ItemId = u64;

/// The names of each table's key attributes, as far as writes have shown them. A `Put` does not say which of its
/// attributes are the key, but the other actions do.
#[derive(Debug, Default)]
pub(crate) struct KeyNames(
    #[cfg_attr(
        not(feature = "dynamodb-lease"),
        expect(dead_code, reason = "there are no actions")
    )]
    HashMap<String, BTreeSet<String>>,
);

#[cfg(not(feature = "dynamodb-lease"))]
impl KeyNames {
    pub(crate) fn items(&mut self, _: &Writes) -> BTreeSet<ItemId> {
        BTreeSet::new()
    }
}

#[cfg(feature = "dynamodb-lease")]
impl KeyNames {
    /// Learns from `writes`, and returns their items, except for those of a `Put` whose table's key is still unknown.
    pub(crate) fn items(&mut self, writes: &Writes) -> BTreeSet<ItemId> {
        use super::dynamo::actions::{digest, key_of, table_of};
        let actions = || writes.actions().iter().filter_map(|it| Some((table_of(it)?, it)));
        for (table, key) in actions().filter_map(|(table, action)| Some((table, key_of(action)?))) {
            let is_known = self.0.get(table).is_some_and(|names| {
                names.len() == key.len() && names.iter().all(|name| key.contains_key(name))
            });
            if !is_known {
                self.0.insert(table.to_owned(), key.keys().cloned().collect());
            }
        }
        let items = actions().filter_map(|(table, action)| {
            let attributes = key_of(action).or(action.put().map(|put| put.item()))?;
            digest(table, self.0.get(table)?.iter().map(|name| attributes.get(name)))
        });
        items.collect()
    }
}

#[cfg(test)]
mod tests {
    use aws_sdk_dynamodb::primitives::Blob;
    use aws_sdk_dynamodb::types::{
        AttributeValue, ConditionCheck, Delete, Put, TransactWriteItem, Update,
    };

    use super::*;

    fn key(day: &str) -> HashMap<String, AttributeValue> {
        let id = ("id".to_owned(), AttributeValue::B(Blob::new([1])));
        [id, ("day".to_owned(), AttributeValue::N(day.to_owned()))].into()
    }

    fn delete(table: &str, day: &str) -> TransactWriteItem {
        let delete = Delete::builder().table_name(table).set_key(Some(key(day)));
        TransactWriteItem::builder().delete(delete.build().unwrap()).build()
    }

    fn put(day: &str) -> TransactWriteItem {
        let put = Put::builder().table_name("days").set_item(Some(key(day)));
        let put = put.item("total", AttributeValue::N("7".to_owned()));
        TransactWriteItem::builder().put(put.build().unwrap()).build()
    }

    #[test]
    fn an_item_is_its_table_and_whole_key_in_every_kind_of_action() {
        let update = Update::builder().table_name("days").set_key(Some(key("1")));
        let update = update.update_expression("REMOVE total").build().unwrap();
        let check = ConditionCheck::builder().table_name("days").set_key(Some(key("1")));
        let check = check.condition_expression("attribute_exists(id)").build().unwrap();
        let action = TransactWriteItem::builder;
        let count = |actions: Vec<_>| KeyNames::default().items(&actions.into()).len();
        for same in
            [put("1"), action().update(update).build(), action().condition_check(check).build()]
        {
            assert_eq!(count(vec![same.clone(), delete("days", "1")]), 1);
            assert_eq!(count(vec![same.clone(), delete("days", "2")]), 2);
        }
        assert_eq!(count(vec![delete("days", "1"), delete("weeks", "1")]), 2);
    }

    #[test]
    fn a_put_has_no_item_until_another_action_has_shown_its_key() {
        let mut names = KeyNames::default();
        let mut items = |action| names.items(&vec![action].into());
        items(delete("weeks", "1"));
        assert_eq!(items(put("1")), BTreeSet::new());
        let deleted = items(delete("days", "1"));
        assert_eq!((items(put("1")), deleted.len()), (deleted, 1));
    }
}
