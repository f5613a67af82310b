//! This API's routes. Their section of `docs/reference/api.md` is generated from this table.

use super::bulk::ListMode;
use super::{answer, machine, no_content, Rest};
use crate::http::routes::{routes, Routes};
use crate::{dav, page};
use hyper::Method;
use std::sync::LazyLock;

pub(crate) static ROUTES: LazyLock<Routes<Rest>> = LazyLock::new(|| {
    routes! { Rest:
        GET "/id" Reader IpfsCluster AllPeers "This peer: its id, name, version, addresses and IPFS node.",
            |api, _| answer(&api.cluster.health().id().await);
        GET "/version" Guest IpfsCluster AllPeers "The version of this peer.",
            |api, _| answer(&api.cluster.local().version());
        GET "/overview" Reader Pinfold AllPeers "Boards, content and what needs attention, as `pinfold overview` shows them. `history=true` adds each board's space and traffic over time.",
            |api, call| api.overview(&call).await;
        GET "/events" Guest Pinfold Holders "Changes of pins and messages, as they happen; `files=true` adds changes of files.",
            |api, call| api.events(&call).await;

        GET "/peers" Reader IpfsCluster AllPeers "The members, one per line.",
            |api, _| api.peers().await;
        POST "/peers" Owner IpfsCluster Holders "Adds the peer whose `peer_id` is in the body.",
            |api, call| api.peer_add(call).await;
        DELETE "/peers/ID" Owner IpfsCluster Holders "Removes a member; `stolen=true` keeps it out for good; `progress=true` reports progress and what is lost.",
            |api, call| api.peer_remove(call.word(1), &call).await;
        POST "/peers/ID/drain" Owner Pinfold Holders "Moves a member's copies to the others; `undo=true` stops that.",
            |api, call| api.drain(call.word(1), &call).await;
        POST "/peers/ID/zone" Owner Pinfold Holders "Sets a member's `zone`, its `vote` or both; JSON. The answer may have a `warning`.",
            |api, call| api.place_board(call).await;
        GET "/zones/limit" Reader Pinfold Holders "The limit between zones: `bytes_per_second`, and `except` from and until which minute of the day (UTC).",
            |api, _| answer(&api.cluster.membership().zone_limit());
        PUT "/zones/limit" Owner Pinfold Holders "Replaces it; `{}` lifts it.",
            |api, call| api.set_zone_limit(call).await;
        GET "/recovery" Admin Pinfold Holders "The boards that this one could continue without, and those that a recovery has separated from it.",
            |api, _| answer(&api.cluster.recovery().status().await?);
        POST "/peers/ID/continue" Admin Pinfold Holders "Restarts this board, whose id is ID, as a cluster of one; JSON with your `password` and the name of each missing `board`.",
            |api, call| api.on_this_board(call, |call| api.continue_alone(call)).await;
        POST "/peers/ID/rejoin" Admin Pinfold Holders "Sets this board's data aside and joins a separated `board`; the same JSON.",
            |api, call| api.on_this_board(call, |call| api.rejoin(call)).await;
        GET "/diagnostics" Admin Pinfold Holders "The overview, and this board's `doctor` and recent log, without secrets or private names.",
            |api, call| api.diagnostics(&call).await;
        POST "/rebalance" Owner Pinfold Holders "Moves copies to members that hold few; `dry-run=true` only lists them.",
            |api, call| api.rebalance(&call).await;
        GET "/scrub" Reader Pinfold Holders "When each member last verified its blocks, and what it repaired.",
            |api, _| answer(&api.cluster.placement().scrubs().await);
        POST "/scrub" Owner Pinfold Holders "Has every member verify all its blocks now.",
            |api, _| answer(&api.cluster.placement().start_scrub().await);
        GET "/leftovers" Admin Pinfold Holders "Content that boards still hold for an earlier membership, and that this cluster may never have known.",
            |api, call| answer(&api.cluster.placement().leftovers(&call.principal).await?);
        DELETE "/leftovers" Admin Pinfold Holders "Deletes all of it for good, or only `cid`.",
            |api, call| api.delete_leftovers(&call).await;
        POST "/leftovers/delete" Admin Pinfold Holders "Deletes only what was listed. The body is an array of up to 500 `handles` from this board's list.",
            |api, call| api.delete_listed_leftovers(call).await;
        GET "/invitations" Owner Pinfold Holders "Invitations, and who joined with them.",
            |api, _| answer(&api.cluster.membership().invitations()?);
        POST "/invitations" Owner Pinfold Holders "Invites boards: `boards`, `for`, `witness`, `zone`, `no-vote`; `token=true` returns the token as well, and with `closed=true` that opens no page.",
            |api, call| api.invite(&call).await;
        DELETE "/invitations/ID" Owner Pinfold Holders "Withdraws an invitation.",
            |api, call| api.withdraw(&call).await;
        POST "/secret" Owner Pinfold Holders "Changes the cluster secret.",
            |api, call| api.change_secret(&call).await;

        POST "/add" Member IpfsCluster Holders "Adds and pins the files of a multipart form; `into`, `taken` and `merge` put them into the file tree.",
            |api, call| api.add(call).await;
        OPTIONS "/uploads/" Anyone Pinfold Holders "Which parts of the tus protocol are supported.",
            |api, call| api.uploads("OPTIONS", call).await;
        POST "/uploads/" Member Pinfold Holders "Starts a resumable upload (tus protocol).",
            |api, call| api.uploads("POST", call).await;
        OPTIONS "/uploads/ID" Anyone Pinfold Holders "The same as `OPTIONS /uploads`.",
            |api, call| api.uploads("OPTIONS", call).await;
        POST "/uploads/ID" Member Pinfold Holders "For clients that cannot send `PATCH`: the method in `X-HTTP-Method-Override`.",
            |api, call| api.uploads("POST", call).await;
        PATCH "/uploads/ID" Member Pinfold Holders "Sends the next part of an upload.",
            |api, call| api.uploads("PATCH", call).await;
        GET "/uploads/ID" Member Pinfold Holders "The result, as `POST /add` returns it; `HEAD` returns the offset.",
            |api, call| api.uploads("GET", call).await;
        DELETE "/uploads/ID" Member Pinfold Holders "Cancels an upload.",
            |api, call| api.uploads("DELETE", call).await;

        GET "/allocations" Reader IpfsCluster Holders "All pins, one per line; `tree=true` includes the file tree, as an export does.",
            |api, call| api.allocations(&call).await;
        GET "/allocations/CID" Reader IpfsCluster Holders "One pin.",
            |api, call| api.allocation(&call).await;
        GET "/pins" Reader IpfsCluster Holders "The status of all pins on each member, one per line.",
            |api, call| api.status_all(&call).await;
        POST "/pins" Owner Pinfold Holders "Pins a list, in any format that `pinfold pin import` reads; with `check-origins=true`, only if the nodes in `origins` can be used. `restore=NUMBER` is for that command.",
            |api, call| api.pin_list(call, ListMode::Pin).await;
        POST "/pins/plain" Owner Pinfold Holders "The same, but added entries with these CIDs keep their options.",
            |api, call| api.pin_list(call, ListMode::PlainPins).await;
        POST "/pins/dry-run" Owner Pinfold Holders "Reads such a list and returns the pins that it would make, one per line.",
            |api, call| api.pin_list(call, ListMode::DryRun).await;
        POST "/pins/recover" Owner IpfsCluster Holders "Retries everything that failed.",
            |api, call| api.recover_all(&call).await;
        POST "/pins/sync" Owner IpfsCluster Holders "Checks every pin again, as ipfs-cluster did before 0.12.",
            |api, call| api.sync_all(&call).await;
        POST "/pins/CID/sync" Owner IpfsCluster Holders "Checks one pin again.",
            |api, call| api.sync(call.word(1), &call).await;
        POST "/pins/CID/recover" Owner IpfsCluster Holders "Retries one pin.",
            |api, call| api.recover(call.word(1), &call).await;
        POST "/pins/ipfs/CID/.." Owner IpfsCluster Holders "Pins the target of a path.",
            |api, call| api.pin_path(&call).await;
        POST "/pins/ipns/NAME/.." Owner IpfsCluster Holders "The same for an IPNS path.",
            |api, call| api.pin_path(&call).await;
        POST "/pins/ipld/CID/.." Owner IpfsCluster Holders "The same for an IPLD path.",
            |api, call| api.pin_path(&call).await;
        DELETE "/pins/ipfs/CID/.." Owner IpfsCluster Holders "Unpins the target of a path.",
            |api, call| api.unpin_path(&call).await;
        DELETE "/pins/ipns/NAME/.." Owner IpfsCluster Holders "The same for an IPNS path.",
            |api, call| api.unpin_path(&call).await;
        DELETE "/pins/ipld/CID/.." Owner IpfsCluster Holders "The same for an IPLD path.",
            |api, call| api.unpin_path(&call).await;
        GET "/pins/search" Reader Pinfold Holders "Pins and requests, newest first, with `totals` by status: `search` (a CID, or a part of a name or CID), `status`, `marked=true`, `limit`, `before`.",
            |api, call| api.search_pins(&call).await;
        GET "/pins/unfetched" Reader Pinfold Holders "The pins that no board has ever had in full, one per line, as `POST /pins` reads them.",
            |api, call| api.unfetched(&call).await;
        DELETE "/pins/unfetched" Owner Pinfold Holders "Unpins those of which nothing has arrived, and that replace nothing. Returns them, one per line, and then the numbers of failed pins that were `removed` and `kept`.",
            |api, call| api.remove_unfetched(&call).await;
        GET "/pins/CID/details" Reader Pinfold Holders "One such `pin`, the status and `blocks` of its `boards`, and the `progress` of a search outside.",
            |api, call| api.pin_details(&call).await;
        GET "/pins/CID" Reader IpfsCluster Holders "The status of one pin on each member.",
            |api, call| api.status(call.word(1), &call).await;
        POST "/pins/CID" Owner IpfsCluster Holders "Pins a CID.",
            |api, call| api.pin(call.word(1), &call).await;
        DELETE "/pins/CID" Owner IpfsCluster Holders "Unpins a CID: its requests, and its plain pin or else its added entries; `entry=PATH` names one.",
            |api, call| api.unpin(&call).await;
        DELETE "/pins/CID/plain" Owner Pinfold Holders "Ends the requests and the plain pin of a CID, but never its added entries.",
            |api, call| api.unpin_plain(&call).await;

        GET "/names" Guest Pinfold Holders "Top-level files and pins by name, newest first: `search`, `limit`, `before`; `pins=true` for pins alone.",
            |api, call| api.names(&call).await;
        GET "/names/WORD/.." Guest Pinfold Holders "Pins that match a name, a path below one, or the start of a CID.",
            |api, call| api.meant(&call).await;
        GET "/versions/NAME/.." Guest Pinfold Holders "The versions of a name, newest first.",
            |api, call| api.versions(&call).await;
        POST "/versions/NAME/.." Member Pinfold Holders "Restores an older version: `cid`.",
            |api, call| api.bring_back(&call).await;
        DELETE "/versions/NAME/.." Member Pinfold Holders "Drops an older version: `cid`.",
            |api, call| api.forget_version(&call).await;
        GET "/files/../" Guest Pinfold Holders "A file, or a folder of the file tree: `format` (`stat`, `json`, `zip`, `tar`, `preview`, `taken`), `search`, `cid`; `version=CID` for an older version; `pax=true` adds exact times and CIDs to a tar archive, and `omit-above=BYTES` leaves out the content of larger files, while `skip-lost=true` goes on after an entry that cannot be read, and marks it with `PINFOLD.lost`; `names=portable` makes the names in a ZIP archive valid on Windows; `copies=true` adds `stored`, how many boards have it and should, with `in-reach=true` of those that answer, while `out_of_reach` counts the others and `has_lost` tells of files without a copy there, which `skip-lost=true` leaves out. `sort` (`name`, `date`, `size`, `type`) and `reverse` return up to `limit` entries, at most 5,000, with their total `count`, what the caller `can` do with each, and the `next` value for `after`.",
            |api, call| api.read_file(&call).await;
        POST "/files/PATH/.." Member Pinfold Holders "Creates a folder (`parents`), or with JSON `move` or `copy` puts that path here; `taken` is `refuse`, `keep` or `replace`. A move that leaves a copy in Removed returns its id as `left_in_removed`.",
            |api, call| api.create_file(call).await;
        PATCH "/files/../" Member Pinfold Holders "Sets `copies`, `min`, `public`, `keep` (seconds), `quota` or `access`; JSON. The last two need a password. A member sets only `keep` and `access`, on their own folders. `notes` in the response says what else has changed.",
            |api, call| api.change_file(call).await;
        DELETE "/files/PATH/.." Member Pinfold Holders "Moves a file or folder to Removed.",
            |api, call| api.remove_file(&call).await;
        GET "/manifest/PATH/.." Member Pinfold Holders "For `pinfold add --merge`: a line about the folder, and one for each entry below it that need not be sent again.",
            |api, call| api.manifest(&call).await;
        PATCH "/manifest/PATH/.." Member Pinfold Holders "Sets the times and modes of its files; a JSON array of such entries, at most 4 MiB. With `cid`, `files` and the options of `POST /add`, it renews the folder's claim, and fails if too few boards answer, unless `uploaded=true` says that the merge has just stored files. It also fails if `folder-id` is not the `id` that the folder's manifest has now.",
            |api, call| api.touch_files(call).await;
        PUT "/previews/PATH/.." Member Pinfold Holders "Attaches a picture of at most 128 KiB to a file; with `of=CID`, only if the file still has that content.",
            |api, call| api.put_preview(call).await;
        GET "/removed" Guest Pinfold Holders "What was removed or replaced, newest first: `search`, which also looks inside folders; `in`, the id of a folder to list; `limit`; `can=true` adds what the caller may do with each.",
            |api, call| api.removed(&call).await;
        POST "/removed/empty" Member Pinfold Holders "Deletes everything in Removed for good; for a member, what was in their own folders.",
            |api, call| api.editing(&call).await?.forget(None).await.map(|()| no_content());
        POST "/removed/ID" Member Pinfold Holders "Restores something. `shared` says that its folder is public, linked or offered.",
            |api, call| api.restore_removed(&call).await;
        DELETE "/removed/ID" Member Pinfold Holders "Deletes it for good.",
            |api, call| api.forget_removed(&call).await;
        POST "/rewind/../" Member Pinfold Holders "Takes a folder back to the time `to`, and lists what it had to skip; `dry-run=true` only lists the steps.",
            |api, call| api.rewind(&call).await;
        POST "/tree" Owner Pinfold Holders "Adds the files and folders of an export whose pins exist; `unmark=true` drops their public marks; `convert=true` makes files of the named pins in a list without a tree, or with `versions=true` of those that have older versions. Answers with the numbers `restored`, `skipped` and `released` (folder pins that no entry needs), and the first `failures`. `restore=NUMBER` ends that restore, unless the answer says `unfinished`; with `public=true`, that also gives back public marks that have ended.",
            |api, call| api.import_tree(call).await;
        GET "/backup" Reader Pinfold Holders "A snapshot for `pinfold backup`: a line that describes it, the pin list, and entries that the list has no place for.",
            |api, call| api.backup(&call, false).await;
        GET "/backup/secrets" Socket Pinfold Holders "The same with users, tokens, keys and the addresses of links.",
            |api, call| api.backup(&call, true).await;
        GET "/backups/schedule" Reader Pinfold Holders "The backup schedule with its `last_good` run, a `failure` since then, the `running` one, and `findings` about the kept backups; `null` without a schedule.",
            |api, _| answer(&api.cluster.backup_jobs().status().await?);
        PUT "/backups/schedule" Admin Pinfold Holders "Sets it; JSON with any of `peer`, `folder`, `minute` of the day (UTC) and `keep`. `take_over` accepts a folder with another cluster's backups, `same_disk` one on the board's own disk.",
            |api, call| api.set_backup_schedule(call).await;
        DELETE "/backups/schedule" Admin Pinfold Holders "Turns it off. The backups stay.",
            |api, call| api.cluster.backup_jobs().clear_schedule(&call.principal).await.map(|()| no_content());
        POST "/backups/run" Admin Pinfold Holders "Starts the scheduled backup now, and returns its job.",
            |api, call| answer(&api.cluster.backup_jobs().back_up_now(&call.principal).await?);
        POST "/backups/findings" Admin Pinfold Holders "Reads the schedule's `findings` from its folder again. With `drop=NUMBER`, it first drops that flagged backup.",
            |api, call| api.cluster.backup_jobs().review_findings(&call.principal, call.query.number("drop")?).await.map(|()| no_content());
        GET "/backups/jobs" Admin Pinfold Holders "Each board's running or last backup, preview or restore, without its result.",
            |api, call| answer(&api.cluster.backup_jobs().jobs(&call.principal).await?);
        GET "/backups/ID/places" Admin Pinfold Holders "The places that a board allows, with the backups up to two levels below them and in `folder`. It wakes their disks.",
            |api, call| api.backup_places(&call).await;
        GET "/backups/ID/files" Admin Pinfold Holders "What backup `number` in `folder` has at `path`; of others' private files, only counts.",
            |api, call| api.saved_files(&call).await;
        POST "/backups/ID/restore" Admin Pinfold Holders "Starts a restore on that board, and returns its job; JSON with `folder`, `number`, and any of `only`, `accounts` and `dry_run`.",
            |api, call| api.start_restore(call).await;
        GET "/backups/ID/jobs/JOB" Admin Pinfold Holders "A job's progress, then its `error` or `summary`. Of a restore, only for who started it.",
            |api, call| api.backup_job(&call).await;
        DELETE "/backups/ID/jobs/JOB" Admin Pinfold Holders "Stops it.",
            |api, call| api.stop_backup_job(&call).await;
        POST "/backup/blocks" Reader Pinfold Holders "For `pinfold backup`: takes a JSON array of up to 512 CIDs, and returns a CAR archive of the blocks that a board has, in that order.",
            |api, call| api.backup_blocks(call).await;
        POST "/backup/unfetched" Reader Pinfold Holders "For `pinfold backup`: takes a JSON array of up to 512 pinned CIDs, and says of each whether its content was `never_fetched`, `never_on_these_boards`, or `unknown`.",
            |api, call| api.backup_unfetched(call).await;
        POST "/restore/begin" Owner Pinfold Holders "For `pinfold restore`: starts or continues the restore `restore=NUMBER`.",
            |api, call| api.begin_restore(call).await;
        POST "/restore/hidden" Owner Pinfold Holders "For `pinfold restore`: fingerprints of the files, of which the private ones are hidden until the restore ends; the CIDs of private files that were deleted for good; and later those of the files that it has sent but leaves out.",
            |api, call| api.hide_restored(call).await;
        POST "/restore/stored" Owner Pinfold Holders "For `pinfold restore` on a board: how many blocks at the start of a JSON array of up to 512 CIDs are stored already.",
            |api, call| api.stored_blocks(call).await;
        POST "/restore/plan" Owner Pinfold Holders "For `pinfold restore --dry-run`: which pins would be refused, or get fewer copies.",
            |api, call| api.plan_restore(call).await;
        DELETE "/restore" Owner Pinfold Holders "Gives up the content that unfinished restores and imports have not put in place. `withheld` lists the pins that have got a private mark, and `had_private_files` says that a garbage collection should follow.",
            |api, call| api.discard_restores(&call).await;
        POST "/restore/pins" Owner Pinfold Holders "For `pinfold restore`: pins with their CAR archives, as a multipart form.",
            |api, call| api.restore_pins(call).await;
        POST "/restore/tree" Owner Pinfold Holders "For `pinfold restore`: merges files and folders into the tree, and lists what that changes.",
            |api, call| api.restore_tree(call).await;
        POST "/restore/finish" Owner Pinfold Holders "For `pinfold restore`: releases the pins that no restored entry needs; `versions=true` makes files of paths with versions.",
            |api, call| api.finish_restore(call).await;
        POST "/restore/links" Socket Pinfold Holders "For `pinfold restore`: the entries of share links to files.",
            |api, call| api.restore_linked(call).await;
        POST "/restore/accounts" Socket Pinfold Holders "For `pinfold restore`: names the accounts, keys, links and public marks that the cluster lacks; `apply=true` adds them.",
            |api, call| api.restore_accounts(call).await;
        GET "/mirrors" Owner Pinfold Holders "The `sources` and `mirrors` in folders that you see.",
            |api, call| api.mirrors("GET", call).await;
        PUT "/sources/PATH/.." Owner Pinfold Holders "Offers a folder to mirrors, and returns its `name`.",
            |api, call| api.mirrors("PUT", call).await;
        PATCH "/sources/PATH/.." Owner Pinfold Holders "JSON with `resume`, or the id of a disk to `assign` or `unassign`.",
            |api, call| api.mirrors("PATCH", call).await;
        DELETE "/sources/PATH/.." Owner Pinfold Holders "Ends the offer, and deletes its key.",
            |api, call| api.mirrors("DELETE", call).await;
        PUT "/mirrors/PATH/.." Owner Pinfold Holders "Makes a mirror; JSON with `name`, `limit` in bytes, and any of `max_age` and `interval` in seconds, `url` with `token` and `fingerprint`, `public` and `offline`.",
            |api, call| api.mirrors("PUT", call).await;
        PATCH "/mirrors/PATH/.." Owner Pinfold Holders "Changes any of those.",
            |api, call| api.mirrors("PATCH", call).await;
        POST "/mirrors/PATH/.." Owner Pinfold Holders "Updates it over its network, and returns the `outcome`.",
            |api, call| api.mirrors("POST", call).await;
        DELETE "/mirrors/PATH/.." Owner Pinfold Holders "Detaches it into an ordinary folder.",
            |api, call| api.mirrors("DELETE", call).await;
        GET "/mirror-receipts/PATH/.." Owner Pinfold Holders "What a mirror has, for `POST /deltas` at its source.",
            |api, call| api.mirrors("GET", call).await;
        POST "/mirror-imports/PATH/.." Owner Pinfold Holders "Updates a mirror from the delta in the body. `unread-record`, the CRC-32 of its record, reports instead that the start of the delta cannot be read.",
            |api, call| api.mirrors("POST", call).await;
        GET "/mirror-disks" Admin Pinfold Holders "The disks in `cluster.mirror_places` of each board.",
            |api, call| api.mirrors("GET", call).await;
        POST "/mirror-sync" Admin Pinfold Holders "Has the boards sync their disks; JSON that may name one by `peer` and `folder`, and a source to `assign` to it.",
            |api, call| api.mirrors("POST", call).await;
        GET "/mirror-sync" Admin Pinfold Holders "The progress of that on each board, and its reports for who started it.",
            |api, call| api.mirrors("GET", call).await;
        POST "/deltas" Guest Pinfold Holders "For whoever may read an offered folder: takes its `name` and `receipts`, and returns a CAR archive of what those sites lack.",
            |api, call| api.delta(call).await;
        GET "/kubo" Owner Pinfold Holders "For `pinfold pin import --from-kubo`: the boards' free space, whether the cluster shares everything, the Kubos that peers have used, and whether this board has a record of the one whose id is `source`.",
            |api, call| answer(&api.cluster.backups().import_conditions(&call.principal, call.query.get("source")).await?);
        POST "/kubo/pins" Owner Pinfold Holders "For that command: what keeps each of up to 512 CIDs, and whether a store other than that Kubo has it.",
            |api, call| api.survey_kubo_pins(call).await;
        POST "/kubo/files" Owner Pinfold Holders "For that command: gives stored content a place in the tree.",
            |api, call| api.adopt_kubo_files(call).await;
        POST "/kubo/keys" Admin Pinfold Holders "For that command: adds an IPNS key, and continues its record.",
            |api, call| api.adopt_kubo_key(call).await;
        GET "/dav/../" Guest Pinfold Holders "WebDAV: reads a file.",
            |api, call| api.drive("GET", call).await;
        PROPFIND "/dav/../" Guest Pinfold Holders "WebDAV: lists a folder, or properties.",
            |api, call| api.drive("PROPFIND", call).await;
        PROPPATCH "/dav/../" Member Pinfold Holders "WebDAV: sets properties.",
            |api, call| api.drive("PROPPATCH", call).await;
        PUT "/dav/../" Member Pinfold Holders "WebDAV: writes a file.",
            |api, call| api.drive("PUT", call).await;
        MKCOL "/dav/../" Member Pinfold Holders "WebDAV: creates a folder.",
            |api, call| api.drive("MKCOL", call).await;
        DELETE "/dav/../" Member Pinfold Holders "WebDAV: moves something to Removed.",
            |api, call| api.drive("DELETE", call).await;
        COPY "/dav/../" Member Pinfold Holders "WebDAV: copies.",
            |api, call| api.drive("COPY", call).await;
        MOVE "/dav/../" Member Pinfold Holders "WebDAV: moves.",
            |api, call| api.drive("MOVE", call).await;
        LOCK "/dav/../" Member Pinfold Holders "WebDAV: takes or refreshes a lock.",
            |api, call| api.drive("LOCK", call).await;
        UNLOCK "/dav/../" Member Pinfold Holders "WebDAV: releases it.",
            |api, call| api.drive("UNLOCK", call).await;
        OPTIONS "/dav/../" Anyone Pinfold Holders "WebDAV: what the drive supports.",
            |_, _| Ok(dav::options());
        OPTIONS "/" Anyone Pinfold Holders "The same, for Windows Explorer.",
            |_, _| Ok(dav::options());
        PROPFIND "/" Guest Pinfold Holders "Leads Windows Explorer to `/dav`.",
            |_, call| dav::of_server(&call);
        GET "/ipfs/CID/.." Reader Pinfold Holders "Content: a file, a folder listing, or an archive.",
            |api, call| api.content(&call).await;
        GET "/ipns/NAME/.." Reader Pinfold Holders "The same for an IPNS or DNSLink name.",
            |api, call| api.content(&call).await;
        POST "/ipfs/gc" Owner IpfsCluster Holders "Runs garbage collection on the IPFS nodes.",
            |api, call| api.collect_garbage(&call).await;

        GET "/public" Reader Pinfold AllPeers "What this board shares on the public network, and whether it is reachable.",
            |api, _| answer(&api.cluster.network().public_status());
        POST "/public" Admin Pinfold Holders "Makes this board public or private; JSON with `scope`: `all`, `marked` or `off`.",
            |api, call| api.on_this_board(call, |call| api.switch_public(call)).await;
        POST "/peers/ID/public" Admin Pinfold Holders "The same, but any other board than this one refuses it.",
            |api, call| api.on_this_board(call, |call| api.switch_public(call)).await;
        POST "/keys/NAME/export" Admin Pinfold Holders "The private key of an IPNS name: `id`, and `key` in Kubo's format, as base64.",
            |api, call| api.export_key(&call).await;
        DELETE "/keys/NAME" Admin Pinfold Holders "Deletes the key of an IPNS name for good.",
            |api, call| api.cluster.publishing().remove_key(&call.principal, call.word(1)).await.map(|()| no_content());
        POST "/peers/ID/public/connect" Admin Pinfold Holders "Has this board, whose id is ID, enter the public network through the DHT server at `address`; JSON.",
            |api, call| api.on_this_board(call, |call| api.enter_network(call)).await;
        GET "/public/CID/gateway" Reader Pinfold Holders "The `url` of a gateway at which anyone can open this CID if it is public, and whether that is the cluster's `own`.",
            |api, call| api.link_gateway(&call);
        GET "/public/overview" Admin Pinfold Holders "The `boards` with what `GET /public` says of each, the marked `files`, and the IPNS `names`.",
            |api, call| answer(&api.cluster.publishing().overview(&call.principal).await?);
        POST "/public/names" Admin Pinfold Holders "Publishes a public `cid` under the key `name`, which is created if it is new; JSON. Returns the IPNS name as `id`.",
            |api, call| api.publish_name(call).await;
        POST "/public/import" Admin Pinfold Holders "Pins what a pinning service has; JSON with its `url` and `token`, and `public` to mark the pins. Answers as `POST /pins` does, plus how many are `unlisted`.",
            |api, call| api.move_in(call).await;
        POST "/public/CID" Owner Pinfold Holders "Marks a pin as public. The answer has `X-Pinfold-Withheld` if that CID stays offline.",
            |api, call| api.mark_pin(&call, true).await;
        DELETE "/public/CID" Owner Pinfold Holders "Marks it as private.",
            |api, call| api.mark_pin(&call, false).await;

        GET "/links" Member Pinfold Holders "The share links.",
            |api, call| answer(&api.with_urls(api.files(&call).links().await?)?);
        POST "/links" Member Pinfold Holders "Creates a share link to a `file` of the tree (`follow`), or to the `path` of a pin (`name`); `for`. With JSON instead of the query, also `until`, `password` and `upload` (bytes).",
            |api, call| api.give_link(call).await;
        DELETE "/links/ID" Member Pinfold Holders "Revokes a share link.",
            |api, call| api.take_back_link(&call).await;
        GET "/shared/WORD/.." Linked Pinfold Holders "The content behind a share link.",
            |api, call| api.shared(call).await;
        POST "/shared/WORD/.." Linked Pinfold Holders "Takes the link's `password` from a form, and sets a cookie. Programs send it by basic authentication instead.",
            |api, call| api.unlock_link(call).await;
        PUT "/shared/WORD" Linked Pinfold Holders "Answers that an upload needs a name.",
            |_, _| Err(super::visitors::how_to_upload());
        PUT "/shared/WORD/NAME" Linked Pinfold Holders "Adds a file to the folder of an upload link; needs `Content-Length`.",
            |api, call| api.upload_to_link(call).await;

        GET "/monitor/metrics" Reader IpfsCluster AllPeers "The names of the metrics that members exchange.",
            |api, _| answer(&api.cluster.metrics().metric_names());
        GET "/monitor/metrics/NAME" Reader IpfsCluster AllPeers "The latest values of one metric.",
            |api, call| answer(&api.cluster.metrics().latest(call.word(2)));
        GET "/health" Anyone IpfsCluster AllPeers "204 if the peer is alive; `X-Peer-Id` is its id.",
            |api, _| Ok(api.health());
        GET "/health/ready" Anyone Pinfold Holders "204 if the peer can take an upload. Otherwise 503, and `X-Pinfold-Not-Ready` is `no-majority`, `disk-full`, `store-opening`, `no-room` or `follower-mode`.",
            |api, _| Ok(api.readiness());
        GET "/health/graph" Reader IpfsCluster AllPeers "Which peers are connected.",
            |api, _| answer(&api.cluster.health().graph().await?);
        GET "/health/alerts" Reader IpfsCluster AllPeers "Members that stopped responding, newest first.",
            |api, _| answer(&api.cluster.metrics().alerts());
        GET "/alerts" Admin Pinfold Holders "Where the cluster's alerts go, with `…` in place of secrets.",
            |api, call| answer(&api.cluster.accounts().masked_alert_settings(&call.principal)?);
        PUT "/alerts" Admin Pinfold Holders "Replaces that; JSON with `ntfy`, `webhook`, `mail_to`, `mail_server`, `mail_user`, `mail_password`. A value as `GET` shows it stays.",
            |api, call| api.set_alerts(call).await;
        POST "/alerts/test" Owner Pinfold AllPeers "Sends a test alert there, and as `notifications` of service.json says: `message`.",
            |api, call| api.test_alert(&call).await;
        GET "/health/bandwidth" Reader IpfsCluster AllPeers "Traffic with the other members.",
            |api, _| answer(&api.cluster.metrics().bandwidth());
        GET "/health/clocks" Reader Pinfold AllPeers "The clock differences between members.",
            |api, _| answer(&api.cluster.local().clocks().await);
        GET "/health/content" Reader Pinfold AllPeers "Whether every pin has enough copies.",
            |api, call| answer(&api.cluster.health().content_health_for(&call.principal).await?);
        GET "/health/files/../" Guest Pinfold Holders "Files with no copy (`lost=true`) or too few (`at-risk=true`), one per line: `limit`. Members and guests get only lost files in the tree.",
            |api, call| api.files_at_risk(&call).await;
        GET "/health/consensus" Reader Pinfold AllPeers "The leader, the voters and the position in the log.",
            |api, _| answer(&api.cluster.health().consensus_health());
        // Not for readers: like the log, an error may name private content.
        GET "/health/public" Owner Pinfold Holders "Tests this public board's bootstrap nodes, routers and gateways.",
            |api, _| answer(&api.cluster.network().probe_public().await);
        GET "/health/workers" Socket Pinfold AllPeers "This peer's background jobs, each with its status and last error.",
            |api, _| answer(&api.cluster.local().workers().statuses());
        POST "/token" Guest IpfsCluster AllPeers "Issues a token for the user; `expire-in` limits its life.",
            |api, call| api.middleware.token(&call);

        GET "/users" Admin Pinfold Holders "The users of the cluster, with their usage and their number of links.",
            |api, _| answer(&api.cluster.accounts().users().await?);
        POST "/users" Admin Pinfold Holders "Adds a user; JSON with `name`, `password`, and `role` or `read_only`. With `report=true` it returns their private `folder`, and the `old_folder` of an earlier user of that name.",
            |api, call| api.add_user(call).await;
        POST "/users/import" Socket Pinfold Holders "The same for a user of service.json, whose tokens stay valid.",
            |api, call| api.import_user(call).await;
        PATCH "/users/NAME" Guest Pinfold Holders "Changes `password`, and `role` or `read_only`; JSON. Only for admins, except for one's own password. With `report=true` it returns the `ended_tokens`.",
            |api, call| api.change_user(call).await;
        DELETE "/users/NAME" Admin Pinfold Holders "Removes a user. Their private folder stays for the admins, unless `remove-folder=true` or `give-to=USER`.",
            |api, call| api.remove_user(&call).await;
        GET "/tokens" Person Pinfold Holders "The named tokens, with their last use; for a member, their own.",
            |api, call| answer(&api.cluster.accounts().tokens(&call.principal)?);
        POST "/tokens" Person Pinfold Holders "Creates a named token; JSON with `name`, `for`, `read_only`, `user`, `folder`, `append_only`, `private`.",
            |api, call| api.add_token(call).await;
        DELETE "/tokens/NAME" Person Pinfold Holders "Revokes a named token.",
            |api, call| api.cluster.accounts().remove_token(&call.principal, call.word(1)).await.map(|()| no_content());
        GET "/audit" Admin Pinfold Holders "Who changed users, tokens, boards and publishing, or deleted something for good, newest first: `limit`.",
            |api, call| api.audit_log(&call).await;
        GET "/session" Anyone Pinfold AllPeers "Who is asking, their role and private folder, and whether a login is required.",
            |api, call| api.visitor(&call).await;
        POST "/session" Anyone Pinfold AllPeers "Signs in and sets a cookie; JSON with `name`, `password`, `stay`.",
            |api, call| api.sign_in(call).await;
        DELETE "/session" Guest Pinfold AllPeers "Signs out; `everywhere=true` on all devices. A token of `pinfold login` is revoked, and its links stay.",
            |api, call| api.sign_out(&call).await;
        GET "/certificate" Anyone Pinfold Holders "The fingerprints of this `board`'s certificate, of the one for the `cluster`'s name, and of the `authority`, all SHA-256; and `authority_sha1`.",
            |api, _| api.fingerprints().await;
        POST "/certificate" Admin Pinfold Holders "Replaces the cluster's certificate authority.",
            |api, call| api.cluster.accounts().renew_authority(&call.principal).await.map(|()| no_content());
        GET "/pinfold-ca.crt" Anyone Pinfold Holders "The certificate of the cluster's authority, as PEM.",
            |api, _| api.authority().await;
        GET "/addresses" Guest Pinfold Holders "The page's URL under the cluster's name, at this board, and at the others.",
            |api, _| answer(&api.cluster.naming().addresses());
        POST "/addresses" Owner Pinfold Holders "Sets the cluster's `name` under `.local`, or its `floating` address (`null` for none); JSON.",
            |api, call| api.change_address(call).await;
        GET "/listeners" Reader Pinfold Holders "The addresses that this board's `gateway` and `pinning` service API listen on.",
            |api, _| api.listener_addresses();
        POST "/doors" Socket Pinfold AllPeers "Reopens the HTTP APIs as service.json says now, and lists those on the network.",
            |api, _| api.reload_listeners().await;
        GET "/machine" Admin Pinfold Holders "On a [card](card-image.md#api): its disks, updates and problems, and new boards nearby; `X-Peer-Id` says which board.",
            |api, call| machine::forward(Method::GET, call).await.map(|response| api.signed(response));
        POST "/machine/ACTION" Admin Pinfold Holders "On a card: adds a new board, moves the content to a disk, updates, restarts or resets.",
            |api, call| api.on_this_board(call, |call| api.change_machine(call)).await;
        POST "/peers/ID/machine/ACTION" Admin Pinfold Holders "The same, but any other board than this one refuses it. Use it at the cluster's name.",
            |api, call| api.on_this_board(call, |call| api.change_machine(call)).await;

        GET "/" Anyone Pinfold AllPeers "The web page, for browsers.",
            |_, call| page::file(&call);
        GET "/assets/VERSION/NAME" Anyone Pinfold AllPeers "A part of the page that browsers may keep for good.",
            |_, call| page::versioned(&call);
        GET "/app.webmanifest" Anyone Pinfold AllPeers "A part of the page.",
            |_, call| page::file(&call);
        GET "/icon.png" Anyone Pinfold AllPeers "A part of the page.",
            |_, call| page::file(&call);
        GET "/icon.svg" Anyone Pinfold AllPeers "A part of the page.",
            |_, call| page::file(&call);
        GET "/page.css" Anyone Pinfold AllPeers "A part of the page.",
            |_, call| page::file(&call);
        GET "/SCRIPT.js" Anyone Pinfold AllPeers "A part of the page.",
            |_, call| page::file(&call);
    }
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::access_control::RouteAccess;

    #[test]
    fn readers_and_strangers_change_nothing() {
        for route in ROUTES.iter().filter(|route| route.who < RouteAccess::Member) {
            let is_own_login = ["/token", "/session", "/users/NAME"].contains(&route.path)
                || route.who == RouteAccess::Linked;
            // These only read, but their CIDs would not fit into a URL.
            let is_query = route.method == "POST"
                && ["/backup/blocks", "/backup/unfetched", "/deltas"].contains(&route.path);
            assert!(
                is_own_login || is_query || ["GET", "OPTIONS", "PROPFIND"].contains(&route.method),
                "{} {}",
                route.method,
                route.path
            );
        }
    }
}
