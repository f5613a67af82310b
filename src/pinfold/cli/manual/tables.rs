//! What the manual says beyond the tables of commands, keys and exit codes: files, variables, examples.

use pinfold_client::program_name::ProgramName;

/// Files and folders below the peer's folder (or with a place of their own), and what they are.
pub(super) const FILES: &[(&str, &str)] = &[
    (
        "~/.pinfold",
        "The folder of a peer, unless `-c`, `IPFS_CLUSTER_PATH` or the service manager says otherwise. \
        Everything below is in it.",
    ),
    ("service.json", "The configuration, see pinfold(5)."),
    ("identity.json", "The peer's private key. Anyone who has it can act as this peer."),
    (
        "content-keys.json",
        "Keys for the content that are not derived from the cluster's secret; a witness has none.",
    ),
    (
        "vault.json",
        "Hashes of passwords and tokens, IPNS keys, and the key of the certificate authority; a witness has none.",
    ),
    ("certificate.json", "The certificate that the cluster has issued to this board, and its key."),
    ("api.sock", "Lets commands run by the folder's owner reach the running peer without a password."),
    ("cluster.lock", "Locked while a daemon or an offline command uses the folder."),
    (
        "raft/",
        "The log and the state: the replicated pin list. `raft.old.N` and similar folders are earlier data.",
    ),
    ("ipfs/", "Blocks, index and pins of the embedded IPFS node."),
    ("thumbnails/", "A cache of thumbnails, which can be deleted at any time."),
    ("public/", "The board's identity on the public network, and what it has announced there."),
    (
        "backups/",
        "Exports of the pin list, written at each clean stop; `backups/daily` holds those of `pinfold \
        backup`.",
    ),
    ("peerstore", "Addresses of the other members, one per line."),
    (
        "joining.json",
        "Exists while the peer is joining a cluster, so that it can continue after a power cut.",
    ),
    ("removed", "Records that this peer was removed from its cluster, so that it does not rejoin by itself."),
];

/// Files of an installation by a package.
pub(super) const INSTALLED: &[(&str, &str)] = &[
    ("/var/lib/pinfold", "The folder of the peer that runs as a service (`systemctl status pinfold`)."),
    ("/etc/default/pinfold", "Environment variables and options of that peer."),
];

/// Variables of the environment that the program reads, beside those of single keys and flags.
pub(super) const VARIABLES: &[(&str, &str)] = &[
    ("CLUSTER_*", "Every key of service.json has an environment variable that overrides it: pinfold(5)."),
    (
        "CREDENTIALS_DIRECTORY",
        "Set by systemd: a file in it that is named like a variable `CLUSTER_*`, optionally prefixed with \
         `pinfold.`, replaces that variable if it is not set. A folder that this user may not list counts as empty.",
    ),
    ("HOME", "The folder to use if none is given."),
    (
        "IPFS_CLUSTER_CONSENSUS",
        "If `crdt`, `pinfold up` gives a fresh folder that section, so that peers find each other.",
    ),
    ("IPFS_PATH", "Where `pinfold doctor` looks for Kubo's folder."),
    ("IPFS_NS_MAP", "DNSLink names that are resolved without DNS, as with Kubo: `NAME:/ipfs/CID,…`."),
    ("TMPDIR", "Where commands keep temporary files; by default /tmp, and /var/tmp for `add --merge`."),
    ("NO_COLOR", "If not empty, log output on a terminal has no colours."),
    ("IPFS_LOGGING_FMT", "The same if it is `nocolor`."),
    ("TERM", "The same if it is `dumb`."),
    ("JOURNAL_STREAM", "Set by systemd: if standard error goes to the journal, the log is formatted for it."),
    (
        "NOTIFY_SOCKET",
        "Set by systemd: where the peer reports that it is ready, its status, and when it needs more \
        time.",
    ),
    ("SNAP_INSTANCE_NAME", "Set by snapd: in the snap of pinfold, messages suggest the commands of `snap`."),
    ("SNAP_COMMON", "Set by snapd: the folder of the peer in the snap."),
    ("container", "Set in a container: messages suggest a webhook instead of a mail program."),
    (
        "WATCHDOG_USEC",
        "Set by systemd: how often the watchdog is fed, as long as consensus makes progress and the \
        disk responds.",
    ),
    ("WATCHDOG_PID", "Set by systemd: the process the watchdog is for."),
    ("SSL_CERT_FILE", "Certificates to trust instead of the system's."),
    ("BLOCKING_MAX_THREADS", "How many threads may wait for the disk at once."),
];

/// A program's examples, each with a description and its commands.
pub(super) fn examples(program_name: ProgramName) -> &'static [(&'static str, &'static str)] {
    match program_name {
        ProgramName::Pinfold => &[
            ("A first board, and a token for the others:", "pinfold up\npinfold invite"),
            ("On the second board:", "pinfold join TOKEN"),
            (
                "A folder on all boards, and who holds it:",
                "pinfold add -r holiday/ --name holiday\npinfold status",
            ),
            (
                "Two copies of something from elsewhere, waiting until they are there:",
                "pinfold pin add -r 2 --wait CID",
            ),
            ("A board that is gone for good:", "pinfold peers rm PEER"),
            ("Diagnosing this board:", "pinfold doctor"),
            ("A separate peer with its own folder:", "pinfold -c /srv/second up"),
        ],
        ProgramName::Service => &[
            ("A new peer:", "ipfs-cluster-service init\nipfs-cluster-service daemon"),
            (
                "Joining the cluster of another peer:",
                "ipfs-cluster-service daemon --bootstrap /ip4/192.168.1.2/tcp/9096/p2p/PEER",
            ),
            (
                "Exporting and importing the pin list of a stopped peer:",
                "ipfs-cluster-service state export >pins.json\nipfs-cluster-service state import pins.json",
            ),
        ],
        ProgramName::Ctl => &[
            (
                "Listing the peers of a remote cluster:",
                "ipfs-cluster-ctl --host /dns4/attic.local/tcp/9094 peers ls",
            ),
            ("A file with two to three copies:", "ipfs-cluster-ctl add --rmin 2 --rmax 3 holiday.jpg"),
            (
                "Showing failed pins, and retrying them:",
                "ipfs-cluster-ctl status --filter error\nipfs-cluster-ctl recover",
            ),
        ],
    }
}
