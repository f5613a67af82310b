//! What people bring, read in one place for each kind.
//!
//! Command line, REST, proxy, variables, configuration and files all read through here, so that what is taken in one place
//! is taken everywhere. What can be read in two ways is asked back with both readings, never guessed.
//!
//! | file | what it reads |
//! |---|---|
//! | `text` | the bytes of a file, as editors and spreadsheets save text |
//! | `json` | JSON as people write it, with comments; a key that stands twice is refused |
//! | `value` | booleans, durations, sizes, lists and maps |
//! | `content` | CIDs and paths, in whatever form they were copied |
//! | `pins` | lists of pins: plain, CSV, JSON of all ages |
//! | `path` | names and paths in the file tree |
//! | `search` | words and patterns that names are searched for |
//! | `upload` | file names of an upload |
//! | `authorization` | what an IPFS daemon wants to hear |
//! | `login` | names of users and tokens, and new passwords |
//! | `raw` | words and names that are not text |
//! | `percent` | the escapes of URLs |
//! | `nearest` | what was probably meant by an unknown word |
//!
//! This module must never: fail on a form that another API takes; hold more of a list than one entry; show a secret in a
//! message.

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
