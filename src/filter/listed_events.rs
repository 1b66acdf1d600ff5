//! Finds the kinds of change that a filter lists by name in `eventName`, and drops nevertheless (§filter-can-match).
//!
//! The other kinds still arrive, so no alarm would show that, say, every deletion is missing.

use super::StreamView;
use super::change_findings::needs_image;
use super::change_metadata::{EVENTS, events, lists, needs_identity};
use super::changes::IS_ON;
use super::finding::Finding;
use super::pattern::Node;

/// Each image, and the other one.
const IMAGES: [(&str, &str); 2] = [("NewImage", "OldImage"), ("OldImage", "NewImage")];

/// Describes each kind of change that one of the `patterns` lists, and that none can match.
///
/// `findings` has those of each pattern for this `view`.
pub(super) fn lost(patterns: &[Node], findings: &[Vec<Finding>], view: &StreamView) -> Vec<String> {
    // This keeps the rest out of a binary that reads no tables.
    if !IS_ON {
        return Vec::new();
    }
    let describe = |event| {
        let mut reason = None;
        for (pattern, found) in patterns.iter().zip(findings) {
            if !events(pattern).contains(&event) {
                continue;
            }
            // Without an obstacle, this pattern delivers such changes.
            let obstacle = obstacle(pattern, found, event, view)?;
            if lists(pattern, event) {
                reason.get_or_insert(obstacle);
            }
        }
        Some(format!(
            "eventName lists {event}, but every {event} would be dropped: {}. Only if the handler needs no {event}, \
             take it off the list",
            reason?
        ))
    };
    EVENTS.into_iter().filter_map(describe).collect()
}

/// Why `pattern`, with its `findings`, can match no change of this kind, and how to keep such changes.
///
/// The advice adds an alternative. Moving the condition to the other image would lose another kind instead.
fn obstacle(
    pattern: &Node,
    findings: &[Finding],
    event: &str,
    view: &StreamView,
) -> Option<String> {
    let has = |image: &str| {
        !view.lacks(image)
            && !matches!((event, image), ("REMOVE", "NewImage") | ("INSERT", "OldImage"))
    };
    let all_of_kind = format!("{{\"eventName\": [\"{event}\"]}}");

    let missing = IMAGES.into_iter().find(|(image, _)| !has(image) && needs_image(pattern, image));
    if let Some((image, other)) = missing {
        let alternative = match (has(other), &view.view_type) {
            (false, _) => all_of_kind,
            (true, Some(_)) => format!("the same condition on {other}"),
            (true, None) => {
                format!(
                    "the same condition on {other}, or with {all_of_kind} if a stream lacks that image"
                )
            }
        };
        return Some(format!(
            "it has no {image}, so a pattern on that can never match it. To keep it, add an $or with {alternative}"
        ));
    }
    if event != "REMOVE" && needs_identity(pattern) {
        return Some(format!(
            "it has no userIdentity, so a pattern on that can never match it. To keep it, add an $or with {all_of_kind}"
        ));
    }
    findings.iter().find(|it| it.is_certain()).map(|it| it.text.clone())
}
