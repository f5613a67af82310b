# shellcheck shell=sh
# The assertions of the snap's tests. Source it after packaging/lib/common.sh.

passed=0
ok() {
    passed=$((passed + 1))
    printf 'ok: %s\n' "$1"
}

same() { # WHAT EXPECTED FOUND
    [ "$2" = "$3" ] || die "$1: expected \"$2\", found \"$3\""
}

has() { # TEXT PART
    case $1 in
        *"$2"*) ;;
        *) die "expected \"$2\" in \"$1\"" ;;
    esac
}

lacks() { # TEXT PART
    case $1 in
        *"$2"*) die "expected no \"$2\" in \"$1\"" ;;
    esac
}
