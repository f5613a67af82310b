# shellcheck shell=sh disable=SC2034 # used by the scripts that include it
# What the scripts of a card share. Partitions: 1 boot, 2 system a, 3 system b, 4 data.

export LC_ALL=C PATH=/usr/sbin:/usr/bin
LIB=/usr/lib/pinfold-card
BOOT=/media/boot
STATE=/data/card
RUN=/run/pinfold-card
# "SYSTEM STARTS" while a newly updated system has yet to prove that it works.
TRIAL=$STATE/trial

# fail SENTENCE [EXIT CODE]: the owner is shown the last line on standard error.
fail() {
    echo "$1" >&2
    exit "${2:-1}"
}

# partition DISK NUMBER
partition() {
    case $1 in
        *[0-9]) echo "$1p$2" ;;
        *) echo "$1$2" ;;
    esac
}

NOT_FORMATTED="the disk could not be formatted: plug it in again, with a power supply of its own if it has a socket for one"

# format DISK LABEL: one partition, with ext4.
format() {
    echo ,,L | sfdisk --quiet --lock=yes --label gpt --wipe always --wipe-partitions always "$1" &&
        udevadm settle &&
        mkfs.ext4 -q -F -L "$2" -m 0 "$(partition "$1" 1)"
}

# By the mounted root, not by a label: another card with the same image may be plugged in.
root_in_sys=$(readlink -f "/sys/dev/block/$(mountpoint -d /)")
card=/dev/$(basename "$(dirname "$root_in_sys")")
case $(cat "$root_in_sys/partition") in
    2) running=a other=b other_device=$(partition "$card" 3) ;;
    *) running=b other=a other_device=$(partition "$card" 2) ;;
esac

# save FILE TEXT: whole or not at all.
save() {
    echo "$2" >"$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "$(dirname "$1")"
}

# choose SYSTEM: for the next start. It overwrites one byte in place, which a power cut cannot tear.
choose() {
    file=$BOOT/loader/loader.conf before='default '
    [ -e "$file" ] || file=$BOOT/config.txt before='os_prefix='
    at=$(grep -abo "^${before}[ab]" "$file" | tail -n 1 | cut -d : -f 1)
    [ -n "$at" ] || fail "${file#"$BOOT"/} on the card has lost its line \"${before}$running\": put it back"
    printf %s "$1" | "$LIB/with-boot" dd of="$file" bs=1 seek=$((at + ${#before})) conv=notrunc,fsync status=none
}
