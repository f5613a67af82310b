# shellcheck shell=sh
# What the scripts of packaging/release share, beyond packaging/lib/common.sh. Source it with $root set.

# shellcheck source-path=SCRIPTDIR source=../lib/common.sh
. "${root:?}/packaging/lib/common.sh"

usage() {
    sed -n '2,/^set -eu/{/^set -eu/d;s/^# \{0,1\}//;p;}' "$0"
}

# notice SENTENCE: in a workflow, it also appears on the page of the run.
notice() {
    if [ "${GITHUB_ACTIONS-}" = true ]; then say "::notice::$1"; else say "notice: $1"; fi
}

# need PROGRAM PACKAGE
need() {
    command -v "$1" >/dev/null || apt_install "$2" || die "there is no $1 here; install the package $2" 3
}

# In semver, a dash after the plus is part of the build's name.
is_prerelease() {
    case ${version%%+*} in
        *-*) return 0 ;;
        *) return 1 ;;
    esac
}
