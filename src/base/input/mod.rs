//! Parsers for user input, one for each kind.
//!
//! The command line, the REST API, the proxy, environment variables, the configuration and files all use
//! these parsers, so input that works in one place works everywhere. Ambiguous input is never guessed at: the
//! error shows both readings.
//!
//! | file | what it reads |
//! |---|---|
//! | `text` | the bytes of a file, as editors and spreadsheets save text |
//! | `json` | JSON as people write it, with comments; duplicate keys are rejected |
//! | `value` | booleans, durations, sizes, lists and maps |
//! | `content` | CIDs and paths, in whatever form they were copied |
//! | `pins` | lists of pins: plain, CSV, every JSON export format |
//! | `path` | names and paths in the file tree |
//! | `search` | words and patterns that names are searched for |
//! | `upload` | file names of an upload |
//! | `authorization` | credentials for an IPFS daemon |
//! | `login` | names of users and tokens, and new passwords |
//! | `raw` | names that are not valid UTF-8 |
//! | `percent` | percent-encoding |
//! | `nearest` | what was probably meant by an unknown word |
//!
//! This module must never: fail on a form that another API takes; hold more of a list than one entry; show a
//! secret in a message.

pub mod authorization;
pub mod content;
pub mod json;
pub mod login;
pub mod nearest;
pub mod path;
pub mod percent;
pub mod pins;
pub mod raw;
pub mod search;
pub mod text;
pub mod upload;
pub mod value;
