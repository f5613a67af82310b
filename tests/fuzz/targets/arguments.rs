//! Fuzzes the command-line parser under all three program names.

use super::help::help;
use super::normalise::{normalise, CliRequest};
use super::table::{self, Command};
use pinfold_client::failure::Failure;
use pinfold_client::program_name::ProgramName;
use testkit::fuzz::Input;

/// All command and flag names, so that an input can pick one with a byte. The fuzzer would hardly ever spell
/// them out.
fn known_words() -> Vec<String> {
    fn walk(commands: &'static [Command], words: &mut Vec<String>) {
        for command in commands {
            words.push(command.name.to_owned());
            words.extend(command.flags.iter().map(|flag| format!("--{}", flag.long)));
            walk(command.children, words);
        }
    }
    let mut words = Vec::new();
    walk(table::COMMANDS, &mut words);
    words.sort();
    words.dedup();
    words
}

/// Builds a command line from known and arbitrary words, with environment variables that stand in for flags.
/// It must either parse or be rejected as a usage error.
pub(crate) fn arguments(data: &[u8]) {
    let mut input = Input(data);
    let program_name = [ProgramName::Pinfold, ProgramName::Service, ProgramName::Ctl][input.below(3)];
    let (known, value) = (known_words(), String::from_utf8_lossy(input.bytes()).into_owned());
    let set = input.flag();
    let mut words = Vec::new();
    while !input.is_empty() && words.len() < 32 {
        words.push(match input.below(4) {
            0 => String::from_utf8_lossy(input.bytes()).into_owned(),
            1 => format!("{}={}", known[input.below(known.len())], String::from_utf8_lossy(input.bytes())),
            _ => known[usize::from(u16::from_le_bytes(input.array())) % known.len()].clone(),
        });
    }
    let env = |_: &str| set.then(|| value.clone());
    match normalise(program_name, &words, &env) {
        Ok(CliRequest::Run(given)) => match given.read() {
            Ok(_) => {}
            Err(Failure::Usage(text)) => assert!(!text.is_empty()),
            Err(_) => {}
        },
        Ok(CliRequest::Help(path)) => assert!(!help(program_name, &path).is_empty()),
        Ok(CliRequest::Version | CliRequest::Nothing) | Err(_) => {}
    }
}
