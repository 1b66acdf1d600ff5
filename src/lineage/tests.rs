use super::*;
use crate::lease::{AtCheckpoint, Resume};
use crate::record::position::{BoundedRead, Position};
use crate::time::Timestamp;

impl Rows for Table {
    fn row(&self, shard: &str) -> Option<&Row> {
        self.get(shard)
    }
}

fn shard(id: &str, parents: &[&str]) -> Shard {
    let mut parents = parents.iter().map(|parent| (*parent).to_owned());
    let parent = parents.next();
    let adjacent_parent = parents.next();
    Shard { id: id.to_owned(), parent, adjacent_parent, closed: true, ..Shard::default() }
}

fn at(checkpoint: &str) -> Row {
    Row { checkpoint: Some(checkpoint.parse().unwrap()), ..Row::default() }
}

type Table = BTreeMap<&'static str, Row>;

/// These shards, as a listing shows them that was sent at this time, and answered at once.
fn listed_at(lineage: Lineage, at: Instant, shards: Vec<Shard>, rows: &impl Rows) -> Lineage {
    lineage.with_listing(shards, at, at, rows)
}

fn lineage_of(shards: Vec<Shard>) -> Lineage {
    listed_at(Lineage::default(), Instant::now(), shards, &Table::new())
}

/// a splits into b and c, which merge into d.
fn diamond() -> Lineage {
    let shards = [("a", &[][..]), ("b", &["a"]), ("c", &["a"]), ("d", &["b", "c"])];
    lineage_of(shards.into_iter().map(|(id, parents)| shard(id, parents)).collect())
}

impl Marks {
    fn is_finished(&self, shard: &str) -> bool {
        self.node(shard).is_finished()
    }

    fn bound_excludes(&self, shard: &str) -> bool {
        self.node(shard).is_past_bound
    }
}

fn marks(lineage: &Lineage, rows: &Table) -> Marks {
    Marks::new(lineage, rows, None)
}

fn may_begin<R: Rows>(lineage: &Lineage, rows: &R) -> String {
    let marks = Marks::new(lineage, rows, None);
    lineage.listed().filter(|id| marks.may_begin(marks.node(id))).map(|id| &**id).collect()
}

/// §gap-is-counted: a closed shard is listed for as long as its records are kept.
#[test]
fn a_shard_is_young_while_a_parent_exists() {
    let lineage = diamond();
    let rows = Table::new();
    assert!(!lineage.is_young("a", &rows) && lineage.is_young("b", &rows));
    let orphan = lineage_of(vec![shard("b", &["a"])]);
    assert!(!orphan.is_young("b", &rows), "its parent has left the stream");
}

#[test]
fn children_wait_for_their_parents_and_merges_for_both() {
    let lineage = diamond();
    let mut rows = BTreeMap::new();
    assert_eq!(may_begin(&lineage, &rows), "a");
    rows.insert("a", at("5"));
    assert_eq!(may_begin(&lineage, &rows), "a", "a parent in progress");
    rows.insert("a", at("SHARD_END"));
    assert_eq!(may_begin(&lineage, &rows), "abc");
    rows.insert("b", at("SHARD_END"));
    assert_eq!(may_begin(&lineage, &rows), "abc", "one of two parents");
    rows.insert("c", at("SHARD_END"));
    assert_eq!(may_begin(&lineage, &rows), "abcd");
}

#[test]
fn a_parent_past_retention_does_not_block() {
    let seconds = Duration::from_secs;
    let only = || vec![shard("d", &["b", "c"])];
    let now = Instant::now();
    let mut rows = Table::new();
    let lineage = listed_at(Lineage::default(), now, only(), &rows);
    assert_eq!(may_begin(&lineage, &rows), "");
    let lineage = listed_at(lineage, now + seconds(5), only(), &rows);
    assert_eq!(may_begin(&lineage, &rows), "d");
    let dangling: Vec<_> = lineage.dangling_parents().iter().cloned().collect();
    assert_eq!(dangling, ["b".into(), "c".into()]);
    assert_eq!(lineage.inherited("d", &rows), Inherited::Nothing);
    rows.insert("c", at("7"));
    assert_eq!(lineage.inherited("d", &rows), Inherited::Beginning, "its row is still there");
}

#[test]
fn deleting_a_finished_parents_row_causes_no_replay() {
    let lineage = diamond();
    let ours = Row { checkpoint_at: Some(Timestamp::from_secs(1)), ..at("9") };
    let rows = BTreeMap::from([("b", ours)]);
    assert!(marks(&lineage, &rows).is_finished("a"));
    assert_eq!(may_begin(&lineage, &rows), "abc");
}

#[test]
fn a_foreign_checkpoint_does_not_prove_the_parent_finished() {
    let rows = BTreeMap::from([("b", at("9"))]);
    assert!(!marks(&diamond(), &rows).is_finished("a"));
    assert_eq!(may_begin(&diamond(), &rows), "a");
}

#[test]
fn grandchildren_inherit_from_two_levels_up() {
    let rows = BTreeMap::from([("a", at("SHARD_END"))]);
    assert_eq!(diamond().inherited("d", &rows), Inherited::Beginning);
    assert_eq!(diamond().inherited("a", &rows), Inherited::Nothing);
}

fn bounds(until: i64) -> BoundedRead {
    BoundedRead { start_at: Position::Latest, until: Timestamp::from_secs(until) }
}

/// §ends-at-a-time: its last records arrived less than a minute after the end time.
#[test]
fn bounded_read_follows_a_shard_that_closed_near_its_end() {
    let read = |goes_on| {
        let read_until = Some(Timestamp::from_secs(9));
        let value = Resume { read_until, goes_on, ..Resume::default() };
        Row { resume: Some(AtCheckpoint { checkpoint: None, value }), ..Row::default() }
    };
    let until = Some(bounds(9));
    let open = |marks: &Marks| marks.readable().iter().map(ToString::to_string).collect::<String>();
    let lineage = diamond();
    let mut rows = BTreeMap::from([("a", read(true))]);
    let marks = Marks::new(&lineage, &rows, until);
    assert_eq!((open(&marks), marks.is_bounded_read_done()), ("bc".to_owned(), false));
    rows.extend([("b", read(false)), ("c", read(false))]);
    assert!(Marks::new(&lineage, &rows, until).is_bounded_read_done());
    assert_eq!(open(&Marks::new(&lineage, &rows, None)), "a", "without an end they wait for it");
    let childless = lineage_of(vec![shard("a", &[])]);
    assert!(
        !Marks::new(&childless, &rows, until).is_bounded_read_done(),
        "they are not listed yet"
    );
}

#[test]
fn bounded_read_ends_when_every_branch_reaches_the_bound() {
    // §ends-at-a-time
    let until = bounds(9);
    let read = |checkpoint: &str| {
        let checkpoint = Some(checkpoint.parse().unwrap());
        let value = Resume { read_until: Some(until.until), ..Resume::default() };
        let resume = Some(AtCheckpoint { checkpoint: checkpoint.clone(), value });
        Row { checkpoint, resume, ..Row::default() }
    };
    let lineage = diamond();
    let mut rows = BTreeMap::from([("a", at("SHARD_END")), ("b", read("7"))]);
    assert!(!Marks::new(&lineage, &rows, Some(until)).is_bounded_read_done(), "c is to be read");
    rows.insert("c", at("SHARD_END"));
    assert!(Marks::new(&lineage, &rows, Some(until)).bound_excludes("d"), "behind the rest of b");
    assert!(Marks::new(&lineage, &rows, Some(until)).is_bounded_read_done());
    assert!(!Marks::new(&lineage, &rows, Some(bounds(10))).is_bounded_read_done(), "a later end");
    rows.insert("b", at("SHARD_END"));
    assert!(!Marks::new(&lineage, &rows, Some(until)).is_bounded_read_done(), "d is to be read");
    let childless = lineage_of(vec![shard("a", &[])]);
    assert!(
        !Marks::new(&childless, &rows, Some(until)).is_bounded_read_done(),
        "its children are not listed yet"
    );
}

#[test]
fn the_earliest_start_among_ancestors_is_inherited() {
    let time = Timestamp::from_secs;
    let since = |secs| Row { since: Some(time(secs)), ..at("SHARD_END") };
    let mut rows = BTreeMap::from([("b", since(7)), ("c", since(5))]);
    assert_eq!(diamond().inherited("d", &rows), Inherited::Since(time(5)));
    rows.insert("c", at("SHARD_END"));
    assert_eq!(diamond().inherited("d", &rows), Inherited::Beginning);
    rows.insert("c", since(0));
    assert_eq!(diamond().inherited("d", &rows), Inherited::Beginning);
}

#[test]
fn a_started_grandchild_proves_a_shard_finished() {
    let ours = Row { since: Some(Timestamp::from_secs(1)), ..Row::default() };
    let rows = BTreeMap::from([("d", ours)]);
    assert!(marks(&diamond(), &rows).is_finished("a"), "only the grandchild's row is left");
    assert_eq!(may_begin(&diamond(), &rows), "abcd");
}

fn listing(ids: &str) -> Vec<Shard> {
    let mut shards: Vec<_> = diamond().shards.into_values().collect();
    shards.retain(|shard| ids.contains(&shard.id));
    shards
}

/// A lineage after a first listing of `before`, and then these listings at the given seconds.
fn listed(before: &str, then: &[(u64, &str)], rows: &impl Rows) -> Lineage {
    let start = Instant::now();
    let first = listed_at(Lineage::default(), start, listing(before), rows);
    then.iter().fold(first, |lineage, (secs, ids)| {
        listed_at(lineage, start + Duration::from_secs(*secs), listing(ids), rows)
    })
}

#[test]
fn an_unlisted_parent_blocks_until_its_expiry_is_confirmed() {
    let rows = Table::from([("a", at("5"))]);
    let lineage = listed("abcd", &[(1, "bcd"), (5, "bcd")], &rows);
    assert_eq!(may_begin(&lineage, &rows), "");
    assert!(!lineage.is_listed("a"), "nobody can take it now");
    assert_eq!(marks(&lineage, &rows).unresolved(), BTreeSet::from(["a".into()]));
    assert!(marks(&lineage, &rows).newly_expired().is_empty());

    let healed = listed("abcd", &[(1, "bcd"), (5, "abcd"), (6, "bcd"), (10, "bcd")], &rows);
    assert_eq!(may_begin(&healed, &rows), "", "counted from the first in a row");
    let healed = listed("abcd", &[(1, "bcd"), (7, "abcd")], &rows);
    assert_eq!(may_begin(&healed, &rows), "a");
    assert!(marks(&healed, &rows).unresolved().is_empty());
    let gone = listed("abcd", &[(1, "bcd"), (6, "bcd")], &rows);
    assert_eq!(may_begin(&gone, &rows), "bc", "past retention");
    assert_eq!(marks(&gone, &rows).newly_expired(), ["a".into()]);
    assert!(marks(&gone, &rows).unresolved().is_empty());
}

#[test]
fn a_delayed_listing_does_not_shorten_the_confirmation() {
    let start = Instant::now();
    let rows = Table::new();
    let second = |secs| start + Duration::from_secs(secs);
    // The first was throttled for 9 s, and answered by what there was then.
    let lineage = Lineage::default().with_listing(listing("bcd"), start, second(9), &rows);
    let lineage = listed_at(lineage, second(10), listing("bcd"), &rows);
    assert_eq!(may_begin(&lineage, &rows), "");
    let lineage = listed_at(lineage, second(14), listing("bcd"), &rows);
    assert_eq!(may_begin(&lineage, &rows), "bc");
}

#[test]
fn finished_shard_may_leave_the_listing() {
    let rows = Table::from([("a", at("SHARD_END"))]);
    let lineage = listed("abcd", &[(1, "bcd")], &rows);
    assert_eq!(may_begin(&lineage, &rows), "bc");
    let marks = marks(&lineage, &rows);
    assert!(marks.unresolved().is_empty() && marks.newly_expired().is_empty());
}

#[test]
fn an_unfinished_parent_missing_from_the_first_listing_is_unresolved() {
    let mut rows = Table::from([("a", at("5"))]);
    let first = || listed("bcd", &[], &Table::new());
    let confirmed = || listed("bcd", &[(5, "bcd")], &Table::new());
    assert_eq!(may_begin(&first(), &rows), "");
    assert_eq!(marks(&first(), &rows).unresolved(), BTreeSet::from(["a".into()]));
    assert_eq!(may_begin(&confirmed(), &rows), "bc");

    rows.remove("a");
    assert_eq!(may_begin(&first(), &rows), "", "nobody knows of it, but it may be there");
    assert_eq!(may_begin(&confirmed(), &rows), "bc");

    // An earlier run has started its children, so its expiry is not reported again.
    let ours = |checkpoint| Row { checkpoint_at: Some(Timestamp::from_secs(1)), ..at(checkpoint) };
    let rows = Table::from([("a", at("5")), ("b", ours("7")), ("c", ours("8"))]);
    assert_eq!(may_begin(&first(), &rows), "bc");
    assert!(marks(&first(), &rows).unresolved().is_empty());
    assert!(marks(&confirmed(), &rows).newly_expired().is_empty());
}

/// Rows, with the ids of the shards that must still exist, and of those whose rows could not be read.
struct RowsWithEvidence<'a> {
    rows: &'a Table,
    must_exist: &'static str,
    unknown: &'static str,
}

impl Rows for RowsWithEvidence<'_> {
    fn row(&self, shard: &str) -> Option<&Row> {
        self.rows.get(shard)
    }

    fn must_exist(&self, shard: &str) -> bool {
        self.must_exist.contains(shard)
    }

    fn is_confirmed(&self, shard: &str) -> bool {
        !self.unknown.contains(shard)
    }

    fn is_unreadable(&self, shard: &str) -> bool {
        self.unknown.contains(shard)
    }
}

#[test]
fn a_recently_active_shard_never_counts_as_expired() {
    let ours = Row { since: Some(Timestamp::default()), ..Row::default() };
    let rows = &Table::from([("a", at("5")), ("b", ours)]);
    let recently_active = RowsWithEvidence { rows, must_exist: "a", unknown: "" };
    let lineage = listed("abcd", &[(1, "bcd"), (60, "bcd"), (3_600, "bcd")], &recently_active);
    assert_eq!(may_begin(&lineage, &recently_active), "", "not even what was begun goes on");
    let marks = Marks::new(&lineage, &recently_active, None);
    assert_eq!(marks.missing_blockers(), ["a".into()]);
    assert!(marks.newly_expired().is_empty());

    let old = RowsWithEvidence { rows, must_exist: "", unknown: "" };
    assert_eq!(may_begin(&lineage, &old), "bc", "its time has passed the retention");
    let unread = RowsWithEvidence { rows: &Table::new(), must_exist: "", unknown: "a" };
    assert_eq!(may_begin(&lineage, &unread), "", "nobody knows what it would say");
}

#[test]
fn a_shard_listed_as_open_expires_only_after_the_retention() {
    let open = |mut shards: Vec<Shard>| {
        shards.iter_mut().for_each(|shard| shard.closed = false);
        shards
    };
    let start = Instant::now();
    let rows = Table::new();
    let mut lineage = listed_at(Lineage::default(), start, open(listing("a")), &rows);
    for secs in [1, 10, 24 * 3_600] {
        let at = start + Duration::from_secs(secs);
        lineage = listed_at(lineage, at, listing("bcd"), &rows);
        assert_eq!(may_begin(&lineage, &rows), "", "after {secs} s");
    }
    lineage = listed_at(lineage, start + MIN_RETENTION * 2, listing("bcd"), &rows);
    assert_eq!(may_begin(&lineage, &rows), "bc");
}

#[test]
fn child_of_an_unlisted_parent_proves_no_ancestor_finished() {
    let mut lineage = listed("bcd", &[(5, "bcd")], &Table::new());
    lineage.note_start("b", &Table::new());
    let ours = || Row { since: Some(Timestamp::default()), ..Row::default() };
    let rows = Table::from([("b", ours())]);
    let back = listed_at(lineage, Instant::now(), listing("abcd"), &rows);
    assert!(!marks(&back, &rows).is_finished("a"));
    assert_eq!(may_begin(&back, &rows), "a", "and it is read, before its children go on");

    // Another run's child is no evidence either, if its ancestor was started while a parent was
    // unlisted.
    let rows = Table::from([("b", ours()), ("d", ours())]);
    assert!(!marks(&back, &rows).is_finished("a"));
    assert!(marks(&back, &rows).presumed_done().all(|shard| **shard == *"c"));
}

#[test]
fn started_children_do_not_finish_a_parent_that_has_a_row() {
    let ours = || Row { since: Some(Timestamp::default()), ..Row::default() };
    let rows = Table::from([("a", ours()), ("b", ours()), ("c", ours())]);
    assert!(!marks(&diamond(), &rows).is_finished("a"));
    assert_eq!(may_begin(&diamond(), &rows), "a");
}

#[test]
fn presumed_finish_is_reported_once_the_row_is_known_absent() {
    let ours = Row { since: Some(Timestamp::default()), ..Row::default() };
    let rows = &Table::from([("b", ours)]);
    let lineage = diamond();
    let presumed: Vec<_> = marks(&lineage, rows).presumed_done().cloned().collect();
    assert_eq!(presumed, ["a".into()]);
    let unread = RowsWithEvidence { rows, must_exist: "", unknown: "a" };
    let marks = Marks::new(&lineage, &unread, None);
    assert!(!marks.is_finished("a") && marks.presumed_done().next().is_none());
}

#[test]
fn duplicate_listing_entries_are_merged() {
    let thin = |id| Shard { closed: false, ..shard(id, &[]) };
    for reported in [[thin("d"), shard("d", &["b", "c"])], [shard("d", &["b", "c"]), thin("d")]] {
        let lineage = lineage_of(listing("abc").into_iter().chain(reported).collect());
        assert_eq!(lineage.listing("d"), Some(&shard("d", &["b", "c"])));
        assert_eq!(may_begin(&lineage, &Table::new()), "a");
    }
}

#[test]
fn a_repeated_listing_entry_counts_as_one_child() {
    let rows = Table::from([("a", at("SHARD_END"))]);
    let twice = listing("ab").into_iter().chain(listing("b")).collect();
    let lineage = listed_at(Lineage::default(), Instant::now(), twice, &rows);
    assert_eq!(marks(&lineage, &rows).unresolved(), BTreeSet::from(["a".into()]));
}

#[test]
fn a_finished_shard_is_unresolved_until_all_children_are_listed() {
    let ends = |ids: &[&'static str]| -> BTreeMap<&str, Row> {
        ids.iter().map(|id| (*id, at("SHARD_END"))).collect()
    };
    let unresolved = |shown: &str, done: &[&'static str]| {
        let rows = ends(done);
        let lineage = listed_at(Lineage::default(), Instant::now(), listing(shown), &rows);
        marks(&lineage, &rows).unresolved().into_iter().map(|id| id.to_string()).collect::<String>()
    };
    assert_eq!(unresolved("a", &[]), "");
    assert_eq!(unresolved("a", &["a"]), "a");
    assert_eq!(unresolved("ab", &["a"]), "a", "a split has two children");
    assert_eq!(unresolved("abc", &["a"]), "");
    assert_eq!(unresolved("abc", &["a", "b", "c"]), "bc");
    assert_eq!(unresolved("abcd", &["a", "b", "c"]), "", "a merge has one");
}

/// A random row.
fn any_row(rng: &mut fastrand::Rng) -> Row {
    let mut row = match rng.u32(..4) {
        0 => Row::default(),
        1 => at("5"),
        _ => at("SHARD_END"),
    };
    row.since = rng.bool().then(Timestamp::default);
    let read_until = Some(Timestamp::from_secs(9));
    let value = Resume { read_until, goes_on: rng.bool(), ..Resume::default() };
    row.resume = rng.bool().then(|| AtCheckpoint { checkpoint: row.checkpoint.clone(), value });
    row
}

#[test]
fn incremental_marks_equal_recomputed_marks() {
    const IDS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
    for seed in leasehold_testkit::sample::cases(300) {
        let rng = &mut fastrand::Rng::with_seed(seed);
        let mut shards = Vec::new();
        for (n, id) in IDS.iter().enumerate() {
            let parents: Vec<_> = (0..rng.usize(..3).min(n)).map(|_| IDS[rng.usize(..n)]).collect();
            shards.push(shard(id, &parents));
        }
        let start = Instant::now();
        let mut rows = Table::new();
        let mut lineage = listed_at(Lineage::default(), start, shards.clone(), &rows);
        shards.retain(|_| rng.u32(..4) > 0);
        for secs in [1, rng.u64(1..9)] {
            let at = start + Duration::from_secs(secs);
            lineage = listed_at(lineage, at, shards.clone(), &rows);
        }
        let until = rng.bool().then(|| bounds(9));
        let mut marks = Marks::new(&lineage, &rows, until);
        for step in 0..40 {
            let mut changed: BTreeSet<Arc<str>> = BTreeSet::new();
            let mut must_exist = "";
            let mut unknown = "";
            for _ in 0..rng.usize(1..4) {
                let id = IDS[rng.usize(..IDS.len())];
                changed.insert(id.into());
                match rng.u32(..6) {
                    0 => drop(rows.remove(id)),
                    1 => must_exist = id,
                    2 => unknown = id,
                    3 => {
                        lineage.note_start(id, &rows);
                        changed.extend(lineage.parents(id).map(Arc::from));
                    }
                    _ => drop(rows.insert(id, any_row(rng))),
                }
            }
            let reported = RowsWithEvidence { rows: &rows, must_exist, unknown };
            marks.update(&lineage, &reported, until, changed.iter());
            assert_eq!(marks, Marks::new(&lineage, &reported, until), "seed {seed}, step {step}");
            // Rows that were briefly unknown are known again.
            marks.update(&lineage, &rows, until, changed.iter());
        }
    }
}
