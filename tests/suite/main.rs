//! All tests that can run in parallel, in one program, so that it is compiled once and waiting tests do not
//! hold up the rest. `cargo test --test suite pins::names::` runs one file; `tests/README.md` describes each
//! folder.

#![allow(clippy::disallowed_methods)]

#[path = "../cli_support/mod.rs"]
mod cli_support;
mod harness;
#[path = "../support/mod.rs"]
mod support;

mod access {
    mod budget_shares;
    mod deleted;
    mod deleted_in_backups;
    mod later_restrictions;
    pub(crate) mod linking;
    mod links;
    mod links_to_cids;
    mod model;
    mod replaced_folders;
    mod revoking;
    mod roles;
    mod separation;
    mod stopped_rewinds;
    mod tokens;
    mod undo;
}

mod commands {
    mod cli_client;
    mod cli_golden;
    mod cluster_alerts;
    mod config_effects;
    mod config_old;
    mod config_set;
    mod diagnostics;
    mod doctor;
    mod guides;
    mod habits;
    mod json_forms;
    mod links;
    mod login;
    mod manual;
    mod network_errors;
    pub(crate) mod notices;
    mod selftest;
    mod transcript;
    mod troubleshooting;
}

mod listeners {
    mod access;
    mod composite;
    mod exposure;
    mod gateway;
    mod kubo_cluster;
    mod machine;
    mod memory;
    mod node_ipfs_cli;
    mod node_like_kubo;
    mod node_rpc;
    mod one_address;
    mod opened_board;
    mod pinning;
    mod private_network;
    mod prometheus;
    mod proxy_golden;
    mod proxy_kubo;
    mod read_only_users;
    mod rest_golden;
    mod routes;
    mod security;
    mod shared_links;
    mod slow_clients;
    mod takeover;
    mod targets;
    mod uploads_like_kubo;
    mod users;
}

mod faults {
    mod bad_input;
    mod bad_ipfs;
    mod beside_kubo;
    mod corruption;
    mod double_faults;
    mod external_disk;
    mod failing_disk;
    mod failover;
    mod full_disk;
    mod host_faults;
    pub mod kubo_collections;
    mod kubo_faults;
    mod leader_death;
    mod linear;
    mod metrics;
    mod nemesis;
    mod quiescence;
    mod rolling_restart;
    mod scrub;
    mod state_check;
}

mod files {
    mod archives;
    mod claims;
    mod commands;
    mod downloads;
    mod drive;
    mod drive_clients;
    mod listing;
    mod losses;
    mod merge;
    mod merge_copies;
    mod mfs;
    mod private;
    mod resume;
    mod retention;
    mod reverse_proxy;
    mod sequences;
    mod thumbnails;
    mod upgrade;
}

mod library {
    mod consensus_scripts;
    mod consensus_settings;
    mod content_sim;
    mod ipfs;
    mod net;
}

mod members {
    mod addresses;
    mod admission;
    mod board_failures;
    mod cluster;
    mod deployments;
    mod formation;
    mod founding;
    mod guard;
    mod last_copies;
    mod leftovers;
    mod membership;
    mod own_cluster;
    mod recover;
    mod repair;
    mod two_clusters;
    mod witness;
    mod zones;
}

mod pins {
    mod acknowledgements;
    mod bulk_import;
    pub(crate) mod dead_pins;
    mod events;
    mod fresh_writes;
    mod from_kubo;
    mod import;
    mod many_pins;
    mod names;
    mod partial_archives;
    mod pin_life;
    mod replacement_search;
    mod replacing;
    mod replacing_beside_others;
    mod resumed_uploads;
    mod search;
    mod three_states;
    mod uploads;
    mod versions;
}

mod public {
    mod added_marks;
    mod announcing;
    mod archives;
    mod awaited_blocks;
    mod catalogue;
    mod codecs;
    mod computed_folders;
    mod connections;
    pub mod direct_folders;
    mod direct_search;
    mod ended_marks;
    mod faults;
    mod gateway;
    mod half_imported;
    mod half_restored;
    mod import_claims;
    mod internet;
    mod link_search;
    mod linked_folders;
    mod moving_in;
    mod names;
    mod outweighed_marks;
    mod pending_scopes;
    mod privacy;
    mod providers;
    mod restore_search;
    pub mod restoring;
    mod saved_marks;
    mod saved_settings;
    mod shared_versions;
    mod unchecked_pins;
    mod upper_pins;
    mod withheld_lines;
}

mod machine {
    mod card_backup_disk;
    mod card_erasing;
    mod card_restore;
    mod disk_work;
    mod gate;
    mod lifecycle;
    mod pages;
    mod rolling_upgrade;
    mod service;
    mod slow_store;
    mod systemd;
    mod upgrade;
    mod upgrade_with_files;
    mod wear;
}

mod mirrors {
    mod disk;
    mod later_changes;
    mod network;
    mod page;
    mod recovery;
    mod search;
    mod untrusted;
}

mod backups {
    mod backup;
    mod backup_folder;
    mod backup_rotation;
    mod backup_search;
    mod backup_status;
    mod restore;
    mod restore_accounts;
    mod restore_claims;
    mod restore_damage;
    mod restore_later_changes;
    mod restore_merge;
    mod restore_places;
    mod restore_race;
    mod restore_releases;
    mod restore_rights;
    pub(crate) mod scheduled_backups;
}

mod page {
    mod file_manager;
    mod files;
    mod pins;
    mod public;
    mod repair;
    pub(crate) mod restore;
    mod uploads;
    mod versions;
    mod web_page;
}
