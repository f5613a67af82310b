//! Runs the content simulator (`src/sim/content`). `PINFOLD_CONTENT_SEEDS=N` runs N seeds, starting at
//! `PINFOLD_SEED`.

use pinfold_sim::content::{run, Report};
use testkit::number;

const SEEDS: u64 = 20;

#[test]
fn claimed_content_keeps_a_good_copy_and_returns_to_its_number() {
    let first = number("PINFOLD_SEED").unwrap_or(1);
    let seeds = number("PINFOLD_CONTENT_SEEDS").unwrap_or(SEEDS);
    let (reports, failures): (Vec<_>, Vec<_>) = (first..first + seeds).map(run).partition(Result::is_ok);
    assert!(failures.is_empty(), "{failures:#?}");
    assert_eq!(run(first), reports[0], "one seed is one run");
    let counts: [(&str, fn(&Report) -> u64); 6] = [
        ("releases", |report| report.releases),
        ("removals", |report| report.removals),
        ("refused removals", |report| report.refused_removals),
        ("rebalanced pins", |report| report.rebalanced),
        ("splits", |report| report.splits),
        ("verifications that found damage", |report| report.damage_found),
    ];
    for (what, count) in counts {
        let total: u64 = reports.iter().flatten().map(count).sum();
        println!("{total} {what}");
        assert!(total >= seeds / 10, "too little happened: {total} {what} in {seeds} seeds");
    }
}
