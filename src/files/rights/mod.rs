//! Who may see and change what.
//!
//! | module | contents |
//! |---|---|
//! | `access` | private folders, and what their permissions mean for pins |
//! | `actions` | what a caller may do with an entry |
//! | `moving` | how moves affect permissions and retention |
//! | `scope` | what a token for one folder sees |
//! | `pin_view` | the pin list, filtered by the caller's permissions |
//! | `reading` | the same for blocks |
//! | `linking`, `block_guard` | blocks that link to private content |
//! | `computed_folders` | links to restricted folders whose blocks are missing |
//! | `unchecked_pins`, `late_checks` | pins whose links can be judged only once their blocks have arrived |
//! | `left_out` | private files that a restore has stored inside a folder, but not brought back |
//! | `deleted_guard` | entries of a list that name deleted private content |
//! | `garbage_cleanup` | when deleted private content need no longer be hidden |
//! | `read_grant` | whether a running download may go on |
//! | `quota` | what counts towards a quota |
//! | `public` | marks for the public network |
//! | `private_marks` | whether any pin is marked private |
//! | `shared_copies` | what is still served of a private mirror |

pub(super) mod access;
mod actions;
pub(crate) mod block_guard;
mod computed_folders;
pub(crate) mod deleted_guard;
pub(super) mod garbage_cleanup;
pub(super) mod late_checks;
pub(crate) mod left_out;
pub(crate) mod linking;
pub(super) mod moving;
pub(super) mod pin_view;
pub(super) mod private_marks;
mod public;
pub(super) mod quota;
pub(super) mod read_grant;
pub(super) mod reading;
mod scope;
mod shared_copies;
mod unchecked_pins;
