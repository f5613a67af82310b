//! Interactive prompts: a line, a yes or no, a token.

use super::secrets;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::text;
use pinfold_client::failure::Outcome;
use pinfold_config::InviteToken;
use std::io::{BufRead, IsTerminal, Read, Write};

/// After this many invalid answers, the answer is "no".
const ATTEMPTS: usize = 3;
/// Maximum number of bytes to read for a token; more than any token needs.
const MAX_TOKEN_INPUT: u64 = 64 << 10;

/// The token from the command line or from standard input, with a prompt on a terminal. It is validated here,
/// so that a truncated one fails before a folder is created.
pub(super) fn token(word: Option<&str>) -> Outcome<String> {
    let token = match word.filter(|word| *word != "-") {
        Some(word) => word.to_owned(),
        None if std::io::stdin().is_terminal() => secrets::line("Token", MAX_TOKEN_INPUT as usize)?,
        None => {
            let (mut bytes, doing) = (Vec::new(), "reading the token from standard input");
            std::io::stdin().lock().take(MAX_TOKEN_INPUT).read_to_end(&mut bytes).context(doing)?;
            text::whole(bytes).context(doing)?
        }
    };
    InviteToken::parse(&token)?;
    Ok(token)
}

/// Whether a person sees questions and can answer them.
pub(super) fn is_attended() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Asks for one line; `None` at the end of the input.
pub(super) fn ask(question: &str) -> Result<Option<String>> {
    let mut out = std::io::stdout();
    write!(out, "{question}").and_then(|()| out.flush()).context("asking")?;
    let mut line = String::new();
    let read = std::io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|e| Error::from_io("reading the answer from standard input", &e))?;
    Ok((read > 0).then(|| line.trim().to_string()))
}

/// Asks a yes-or-no question. End of input counts as "no".
pub(super) fn yes(question: &str) -> Result<bool> {
    Ok(answer(question)?.unwrap_or(false))
}

/// Like [`yes`], but fails without an answer, so that a script cannot mistake a skipped command for success.
///
/// # Errors
/// The input ends before an answer.
pub(super) fn must_agree(question: &str) -> Result<bool> {
    answer(question)?.ok_or_else(|| {
        Error::invalid("no terminal to ask on, so nothing was done: in a script, confirm with --force (-f)")
    })
}

/// `None` at the end of the input.
fn answer(question: &str) -> Result<Option<bool>> {
    for _ in 0..ATTEMPTS {
        match ask(&format!("{question} "))?.map(|a| a.to_lowercase()).as_deref() {
            Some("y" | "yes") => return Ok(Some(true)),
            Some("n" | "no") => return Ok(Some(false)),
            None => {
                let _ = writeln!(std::io::stdout());
                return Ok(None);
            }
            Some(_) => {}
        }
    }
    Ok(Some(false))
}
