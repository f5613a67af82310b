//! The end of `cargo test`: one line about the tests that were skipped, and what it takes to run them. Cargo tests packages in
//! the order of their names, so this one's has to be the last.

use testkit::skipped;

fn main() {
    if std::env::args().any(|word| word == "--list") {
        return;
    }
    match skipped::summary() {
        Some(line) => println!("\n{line}"),
        None => println!("\nno test was skipped"),
    }
}
