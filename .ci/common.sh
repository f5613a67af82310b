# shellcheck shell=bash
# What .ci/run and .ci/full share: the build's settings, steps with budgets, and the programs that tests need.

script=.ci/$(basename "$0")
# Nothing is compiled again after a small change here, and optimising across the parts of a crate takes the compiler longer
# than all the rest.
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_LTO=off
# Panics name their line without it.
export CARGO_PROFILE_DEV_DEBUG=false
# Huge pages for the compiler's allocator.
export MALLOC_CONF=thp:always,metadata_thp:always

# Other people's crates are compiled once for each machine, like Kubo and the older releases; one run at a time uses them.
cache=${XDG_CACHE_HOME:-$HOME/.cache}
export CARGO_BUILD_BUILD_DIR="$cache/pinfold-crates"
mkdir -p "$CARGO_BUILD_BUILD_DIR"
[ -n "${PINFOLD_GATE_LOCKED:-}" ] || PINFOLD_GATE_LOCKED=1 exec flock --close "$CARGO_BUILD_BUILD_DIR" bash "$script" "$@"
logs=$(mktemp -d)

# step MINUTES WHAT: ends the step before, and begins one with this budget.
late=() name=''
step() {
    step_end
    budget=$1 name=$2 began=$SECONDS
    printf '\n== %s\n' "$name"
}
step_end() {
    [ -n "$name" ] || return 0
    local seconds=$((SECONDS - began)) took
    took="$((seconds / 60)).$((seconds % 60 / 6)) min of $budget: $name"
    echo "-- $took"
    [ "$seconds" -le $((budget * 60)) ] || late+=("$took")
}
# Tests of real processes run through .ci/retry, which lists here what it has retried.
export PINFOLD_RETRIES=$logs/retries
: > "$PINFOLD_RETRIES"

# meanwhile NAME SCRIPT: runs it with what the steps leave of the cores, until `collect NAME`. It gets a session of its own, so
# that all of it can be stopped when a step fails; where the kernel shares the cores out by session, that one stands back.
declare -A running=()
meanwhile() {
    setsid nice -n 19 sh -ec "{ echo 19 > /proc/self/autogroup; } 2>/dev/null || true; $2" < /dev/null > "$logs/$1" 2>&1 &
    running[$1]=$!
}
collect() {
    local status=0
    wait "${running[$1]}" || status=$?
    unset "running[$1]"
    cat "$logs/$1"
    return "$status"
}
finish() {
    kill -- "${running[@]/#/-}" 2>/dev/null || true
    sed 's/^/retried after a missed deadline: /' "$PINFOLD_RETRIES"
}
trap finish EXIT

conclude() {
    step_end
    printf '\n== all of it holds, after %d min\n' $((SECONDS / 60))
    [ ${#late[@]} = 0 ] || printf 'longer than its budget: %s\n' "${late[@]}"
}

install_programs() {
    # What tests need besides: network namespaces (iproute2), a renderer of graphs (graphviz), certificates (openssl), file
    # systems to freeze and to pull out (e2fsprogs), readers of manual pages, the shells that complete commands, and emulators
    # of ARM (one of them linked dynamically: a clock after 2038 is put before its C library), a browser, WebDAV clients, and
    # the routers and servers of the small Internet, a resolver for .local names, and a floating address.
    export DEBIAN_FRONTEND=noninteractive
    for need in ip:iproute2 dot:graphviz openssl:openssl c++:g++ mkfs.ext4:e2fsprogs man:man-db groff:groff mandoc:mandoc \
        col:bsdextrautils zsh:zsh fish:fish qemu-arm-static:qemu-user-static qemu-arm:qemu-user shellcheck:shellcheck \
        systemd-analyze:systemd chromedriver:chromium-driver certutil:libnss3-tools litmus:litmus rclone:rclone restic:restic duplicity:duplicity \
        nft:nftables miniupnpd:miniupnpd-nftables dnsmasq:dnsmasq-base nginx:nginx-light npm:npm \
        avahi-daemon:libnss-mdns keepalived:keepalived; do
        if ! command -v "${need%%:*}" >/dev/null; then
            { apt-get update && apt-get install -y --no-install-recommends "${need##*:}"; } >/dev/null
        fi
    done
}

# The real Kubo and ipfs-cluster: every test that wants them must run here.
export PINFOLD_TEST_KUBO="$PWD/target/peers/ipfs" PINFOLD_REQUIRE_ALL=1
export PINFOLD_TEST_IPFS_CLUSTER="$PWD/target/peers/ipfs-cluster-service"
export PINFOLD_CROSS="$cache/pinfold-cross"

# forget_ours [TARGET…]: our own code is never taken from an earlier run, because cargo goes by file times, which mean
# nothing between two clones.
forget_ours() {
    local target
    cargo clean --quiet --locked --workspace
    for target; do cargo clean --quiet --locked --workspace --profile quick --target "$target"; done
}

# One build serves all tests. The bugs that can be planted are compiled in and asleep.
export PINFOLD_FEATURES=planted
tests=(cargo test --locked --features "$PINFOLD_FEATURES")
build_tests() {
    export RUSTC_WORKSPACE_WRAPPER="$PWD/.ci/optimise"
    "${tests[@]}" --no-run
}
