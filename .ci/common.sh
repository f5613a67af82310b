# shellcheck shell=bash
# What .ci/run and .ci/full share: timed steps, the list of retries, and the programs that tests need. Nothing here may change
# how cargo builds, or a run would compile everything again.

export CARGO_TERM_COLOR=never

# step WHAT: ends the step before, and begins this one.
name=''
step() {
    step_end
    name=$1 began=$SECONDS
    printf '\n== %s\n' "$name"
}
step_end() {
    [ -z "$name" ] || echo "-- $((SECONDS - began)) s: $name"
}

# Tests run through .ci/retry, which lists here what it has retried.
PINFOLD_RETRIES=$(mktemp)
export PINFOLD_RETRIES
finish() {
    sed 's/^/retried after a missed deadline: /' "$PINFOLD_RETRIES"
    rm -f "$PINFOLD_RETRIES"
}
trap finish EXIT

conclude() {
    step_end
    printf '\n== passed in %d min %d s\n' $((SECONDS / 60)) $((SECONDS % 60))
}

# install_missing PROGRAM:PACKAGE[,PACKAGE]…: installs the Debian packages of each program that is missing.
install_missing() {
    export DEBIAN_FRONTEND=noninteractive
    local need packages missing=()
    for need; do
        if ! command -v "${need%%:*}" >/dev/null; then
            IFS=, read -ra packages <<< "${need##*:}"
            missing+=("${packages[@]}")
        fi
    done
    [ ${#missing[@]} = 0 ] || { apt-get update && apt-get install -y --no-install-recommends "${missing[@]}"; } >/dev/null
}

install_programs() {
    # What tests need besides: network namespaces (iproute2), a renderer of graphs (graphviz), certificates (openssl), file
    # systems to freeze and to pull out (e2fsprogs), readers of manual pages, the shells that complete commands, and emulators
    # of ARM (one of them linked dynamically: a clock after 2038 is put before its C library), a browser, WebDAV clients, and
    # the routers and servers of the small Internet, a resolver for .local names, a floating address, and readers of ZIP.
    install_missing ip:iproute2 dot:graphviz openssl:openssl c++:g++ mkfs.ext4:e2fsprogs man:man-db groff:groff mandoc:mandoc \
        col:bsdextrautils zsh:zsh fish:fish qemu-arm-static:qemu-user-static qemu-arm:qemu-user shellcheck:shellcheck \
        systemd-analyze:systemd chromedriver:chromium-driver certutil:libnss3-tools litmus:litmus rclone:rclone restic:restic duplicity:duplicity \
        nft:nftables miniupnpd:miniupnpd-nftables dnsmasq:dnsmasq-base nginx:nginx-light npm:npm \
        avahi-daemon:avahi-daemon,libnss-mdns keepalived:keepalived unzip:unzip 7zz:7zip bsdtar:libarchive-tools sfdisk:fdisk
}

# The real Kubo: every test that wants it must run here.
export PINFOLD_TEST_KUBO="$PWD/target/peers/ipfs" PINFOLD_REQUIRE_ALL=1
# Only the slow tier installs these. A first-tier test that needs one must fail even where an earlier run has left it.
unset PINFOLD_TEST_AXE PINFOLD_TEST_IPFS_CLUSTER
