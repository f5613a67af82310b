# shellcheck shell=sh
# What the hooks and the scripts around the peer share. They run as root, in the snap's confinement, with the shell of the base.

export IPFS_CLUSTER_PATH="${SNAP_COMMON:?}"
# A person's variables have no part in what snapd does.
unset HOME

# What snapd shows of a hook that failed is what it printed: one sentence, without the program's name before it.
refuse() {
    printf '%s\n' "${1#pinfold: }" >&2
    exit 1
}

# Everything that pinfold creates in the folder is for root alone. Where snapd runs without AppArmor, the folder itself can
# be closed too, which also hides the files that an owner puts there.
close_folder() {
    chmod 0700 "$SNAP_COMMON" 2>/dev/null || true
}

# Whether an app starts at boot. Asking snapd would make the peer wait for it, and the answer would be translated.
is_enabled() {
    [ -L "/etc/systemd/system/multi-user.target.wants/snap.${SNAP_INSTANCE_NAME:?}.$1.service" ]
}

# The app that runs the peer. The hooks of daemon-notify enable one of the two, but the owner can enable both or neither.
peer_app() {
    if is_enabled daemon && ! is_enabled daemon-watched; then
        echo daemon
    elif { is_enabled daemon-watched && ! is_enabled daemon; } || snapctl is-connected daemon-notify; then
        echo daemon-watched
    else
        echo daemon
    fi
}

# Whether an app is running. snapctl prints a table (name, at boot, now) in the machine's language.
runs() {
    case $(snapctl services "$1" | while read -r name _ now _; do [ "$name" != "$1" ] || echo "$now"; done) in
        active) return 0 ;;
        inactive) return 1 ;;
        # A peer empties this file when it stops.
        *) [ -s "$SNAP_COMMON/cluster.lock" ] ;;
    esac
}
