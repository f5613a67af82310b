//! Ends `cargo test` with one line about the skipped tests and what they need. Cargo tests packages in
//! alphabetical order, so this package's name must sort last.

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
