use super::*;
use crate::lease::{Behind, Resume};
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
    lineage.renewed(shards, at, at, rows)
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
        self.marked(shard).is_finished()
    }

    fn bound_excludes(&self, shard: &str) -> bool {
        self.marked(shard).is_past_bound
    }
}

fn marks(lineage: &Lineage, rows: &Table) -> Marks {
    Marks::new(lineage, rows, None)
}

fn may_begin<R: Rows>(lineage: &Lineage, rows: &R) -> String {
    let marks = Marks::new(lineage, rows, None);
    lineage.listed().filter(|id| marks.may_begin(marks.marked(id))).map(|id| &**id).collect()
}

/// §gap-is-counted: what closes is listed for as long as its records are kept.
#[test]
fn a_shard_is_young_while_a_parent_is_still_there() {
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
    let forgotten: Vec<_> = lineage.forgotten_parents().iter().cloned().collect();
    assert_eq!(forgotten, ["b".into(), "c".into()]);
    assert_eq!(lineage.inherited("d", &rows), Inherited::Nothing);
    rows.insert("c", at("7"));
    assert_eq!(lineage.inherited("d", &rows), Inherited::Beginning, "its row is still there");
}

#[test]
fn a_deleted_row_of_a_finished_parent_is_no_reason_to_replay() {
    let lineage = diamond();
    let ours = Row { checkpoint_at: Some(Timestamp::from_secs(1)), ..at("9") };
    let rows = BTreeMap::from([("b", ours)]);
    assert!(marks(&lineage, &rows).is_finished("a"));
    assert_eq!(may_begin(&lineage, &rows), "abc");
}

#[test]
fn a_child_that_a_foreign_service_has_begun_does_not_prove_its_parent_done() {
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
        Row { resume: Some(Behind { checkpoint: None, value }), ..Row::default() }
    };
    let until = Some(bounds(9));
    let open = |marks: &Marks| marks.open().iter().map(ToString::to_string).collect::<String>();
    let lineage = diamond();
    let mut rows = BTreeMap::from([("a", read(true))]);
    let marks = Marks::new(&lineage, &rows, until);
    assert_eq!((open(&marks), marks.is_all_read()), ("bc".to_owned(), false));
    rows.extend([("b", read(false)), ("c", read(false))]);
    assert!(Marks::new(&lineage, &rows, until).is_all_read());
    assert_eq!(open(&Marks::new(&lineage, &rows, None)), "a", "without an end they wait for it");
    let childless = lineage_of(vec![shard("a", &[])]);
    assert!(!Marks::new(&childless, &rows, until).is_all_read(), "they are not listed yet");
}

#[test]
fn a_read_up_to_a_time_is_over_when_each_line_of_shards_was_read_so_far() {
    // §ends-at-a-time
    let until = bounds(9);
    let read = |checkpoint: &str| {
        let checkpoint = Some(checkpoint.parse().unwrap());
        let value = Resume { read_until: Some(until.until), ..Resume::default() };
        let resume = Some(Behind { checkpoint: checkpoint.clone(), value });
        Row { checkpoint, resume, ..Row::default() }
    };
    let lineage = diamond();
    let mut rows = BTreeMap::from([("a", at("SHARD_END")), ("b", read("7"))]);
    assert!(!Marks::new(&lineage, &rows, Some(until)).is_all_read(), "c is to be read");
    rows.insert("c", at("SHARD_END"));
    assert!(Marks::new(&lineage, &rows, Some(until)).bound_excludes("d"), "behind the rest of b");
    assert!(Marks::new(&lineage, &rows, Some(until)).is_all_read());
    assert!(!Marks::new(&lineage, &rows, Some(bounds(10))).is_all_read(), "a later end");
    rows.insert("b", at("SHARD_END"));
    assert!(!Marks::new(&lineage, &rows, Some(until)).is_all_read(), "d is to be read");
    let childless = lineage_of(vec![shard("a", &[])]);
    assert!(
        !Marks::new(&childless, &rows, Some(until)).is_all_read(),
        "its children are not listed yet"
    );
}

#[test]
fn a_time_is_inherited_only_if_it_holds_for_all_ancestors_with_a_position() {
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
fn rows_further_below_prove_a_parent_done_too() {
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
fn a_shard_that_listings_lack_holds_its_children_up_until_they_have_lacked_it_for_seconds() {
    let rows = Table::from([("a", at("5"))]);
    let lineage = listed("abcd", &[(1, "bcd"), (5, "bcd")], &rows);
    assert_eq!(may_begin(&lineage, &rows), "");
    assert!(!lineage.is_listed("a"), "nobody can take it now");
    assert_eq!(marks(&lineage, &rows).in_question(), BTreeSet::from(["a".into()]));
    assert!(marks(&lineage, &rows).newly_expired().is_empty());

    let healed = listed("abcd", &[(1, "bcd"), (5, "abcd"), (6, "bcd"), (10, "bcd")], &rows);
    assert_eq!(may_begin(&healed, &rows), "", "counted from the first in a row");
    let healed = listed("abcd", &[(1, "bcd"), (7, "abcd")], &rows);
    assert_eq!(may_begin(&healed, &rows), "a");
    assert!(marks(&healed, &rows).in_question().is_empty());
    let gone = listed("abcd", &[(1, "bcd"), (6, "bcd")], &rows);
    assert_eq!(may_begin(&gone, &rows), "bc", "past retention");
    assert_eq!(marks(&gone, &rows).newly_expired(), ["a".into()]);
    assert!(marks(&gone, &rows).in_question().is_empty());
}

#[test]
fn a_listing_that_waits_for_its_answer_confirms_nothing_meanwhile() {
    let start = Instant::now();
    let rows = Table::new();
    let second = |secs| start + Duration::from_secs(secs);
    // The first was throttled for 9 s, and answered by what there was then.
    let lineage = Lineage::default().renewed(listing("bcd"), start, second(9), &rows);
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
    assert!(marks.in_question().is_empty() && marks.newly_expired().is_empty());
}

#[test]
fn a_parent_that_a_first_listing_lacks_is_asked_for_again_if_it_was_not_done() {
    let mut rows = Table::from([("a", at("5"))]);
    let first = || listed("bcd", &[], &Table::new());
    let confirmed = || listed("bcd", &[(5, "bcd")], &Table::new());
    assert_eq!(may_begin(&first(), &rows), "");
    assert_eq!(marks(&first(), &rows).in_question(), BTreeSet::from(["a".into()]));
    assert_eq!(may_begin(&confirmed(), &rows), "bc");

    rows.remove("a");
    assert_eq!(may_begin(&first(), &rows), "", "nobody knows of it, but it may be there");
    assert_eq!(may_begin(&confirmed(), &rows), "bc");

    // Somebody went on without it before: that is no news any more.
    let ours = |checkpoint| Row { checkpoint_at: Some(Timestamp::from_secs(1)), ..at(checkpoint) };
    let rows = Table::from([("a", at("5")), ("b", ours("7")), ("c", ours("8"))]);
    assert_eq!(may_begin(&first(), &rows), "bc");
    assert!(marks(&first(), &rows).in_question().is_empty());
    assert!(marks(&confirmed(), &rows).newly_expired().is_empty());
}

/// Rows of which some speak for their shards, or are not known.
struct Telling<'a> {
    rows: &'a Table,
    stays: &'static str,
    unknown: &'static str,
}

impl Rows for Telling<'_> {
    fn row(&self, shard: &str) -> Option<&Row> {
        self.rows.get(shard)
    }

    fn stays(&self, shard: &str) -> bool {
        self.stays.contains(shard)
    }

    fn is_known(&self, shard: &str) -> bool {
        !self.unknown.contains(shard)
    }

    fn is_unread(&self, shard: &str) -> bool {
        self.unknown.contains(shard)
    }
}

#[test]
fn a_shard_whose_row_speaks_for_it_is_waited_for_however_often_listings_lack_it() {
    let ours = Row { since: Some(Timestamp::default()), ..Row::default() };
    let rows = &Table::from([("a", at("5")), ("b", ours)]);
    let young = Telling { rows, stays: "a", unknown: "" };
    let lineage = listed("abcd", &[(1, "bcd"), (60, "bcd"), (3_600, "bcd")], &young);
    assert_eq!(may_begin(&lineage, &young), "", "not even what was begun goes on");
    let marks = Marks::new(&lineage, &young, None);
    assert_eq!(marks.unlisted(), ["a".into()]);
    assert!(marks.newly_expired().is_empty());

    let old = Telling { rows, stays: "", unknown: "" };
    assert_eq!(may_begin(&lineage, &old), "bc", "its time has passed the retention");
    let unread = Telling { rows: &Table::new(), stays: "", unknown: "a" };
    assert_eq!(may_begin(&lineage, &unread), "", "nobody knows what it would say");
}

#[test]
fn a_shard_that_was_listed_as_open_is_not_gone_before_the_retention_has_passed() {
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
    lineage.begins("b", &Table::new());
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
fn a_row_without_a_checkpoint_is_not_done_whatever_stands_below_it() {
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
    let unread = Telling { rows, stays: "", unknown: "a" };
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
fn a_listing_that_repeats_a_child_does_not_show_two() {
    let rows = Table::from([("a", at("SHARD_END"))]);
    let twice = listing("ab").into_iter().chain(listing("b")).collect();
    let lineage = listed_at(Lineage::default(), Instant::now(), twice, &rows);
    assert_eq!(marks(&lineage, &rows).in_question(), BTreeSet::from(["a".into()]));
}

#[test]
fn an_end_whose_children_are_not_all_listed_is_asked_about() {
    let ends = |ids: &[&'static str]| -> BTreeMap<&str, Row> {
        ids.iter().map(|id| (*id, at("SHARD_END"))).collect()
    };
    let question = |shown: &str, done: &[&'static str]| {
        let rows = ends(done);
        let lineage = listed_at(Lineage::default(), Instant::now(), listing(shown), &rows);
        marks(&lineage, &rows)
            .in_question()
            .into_iter()
            .map(|id| id.to_string())
            .collect::<String>()
    };
    assert_eq!(question("a", &[]), "");
    assert_eq!(question("a", &["a"]), "a");
    assert_eq!(question("ab", &["a"]), "a", "a split has two children");
    assert_eq!(question("abc", &["a"]), "");
    assert_eq!(question("abc", &["a", "b", "c"]), "bc");
    assert_eq!(question("abcd", &["a", "b", "c"]), "", "a merge has one");
}

/// Whatever a row may say of its shard.
fn any_row(rng: &mut fastrand::Rng) -> Row {
    let mut row = match rng.u32(..4) {
        0 => Row::default(),
        1 => at("5"),
        _ => at("SHARD_END"),
    };
    row.since = rng.bool().then(Timestamp::default);
    let read_until = Some(Timestamp::from_secs(9));
    let value = Resume { read_until, goes_on: rng.bool(), ..Resume::default() };
    row.resume = rng.bool().then(|| Behind { checkpoint: row.checkpoint.clone(), value });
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
            let mut stays = "";
            let mut unknown = "";
            for _ in 0..rng.usize(1..4) {
                let id = IDS[rng.usize(..IDS.len())];
                changed.insert(id.into());
                match rng.u32(..6) {
                    0 => drop(rows.remove(id)),
                    1 => stays = id,
                    2 => unknown = id,
                    3 => {
                        lineage.begins(id, &rows);
                        changed.extend(lineage.parents(id).map(Arc::from));
                    }
                    _ => drop(rows.insert(id, any_row(rng))),
                }
            }
            let reported = Telling { rows: &rows, stays, unknown };
            marks.renew(&lineage, &reported, until, changed.iter());
            assert_eq!(marks, Marks::new(&lineage, &reported, until), "seed {seed}, step {step}");
            // Rows that were briefly unknown are known again.
            marks.renew(&lineage, &rows, until, changed.iter());
        }
    }
}
