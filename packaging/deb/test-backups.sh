# shellcheck shell=sh disable=SC2154 # of the script that includes it
# Part of packaging/deb/test: scheduled backups under the unit as it is installed, on a disk that comes and goes.

root shed
use_repo shed
may_be_dynamic shed
boot shed 10.77.0.20
install_board shed "$version-1"
on shed sh -ec 'mkdir /disk /media/backup /srv/backup; mount -t tmpfs -o mode=755 disk /disk; chown pinfold: /disk'

# backs_up OPTION…: a new file gets into a backup.
backs_up() {
    on shed sh -ec 'date +%N >/tmp/now; pinfold add /tmp/now --wait' >/dev/null 2>&1
    said=$(on shed pinfold backup-schedule --wait "$@" 2>&1) || fail "a backup with $*: $said"
    said=$(on shed pinfold backup --verify /disk/pinfold-backup 2>&1) || fail "the backup is not whole: $said"
}

# comes_and_goes PLACE: the disk is there before the service, then away, then back, and then later than the service.
comes_and_goes() {
    on shed mount --bind /disk "$1"
    on shed systemctl restart pinfold
    backs_up "$1/pinfold-backup" --now
    for restart in true "systemctl restart pinfold"; do
        on shed umount "$1"
        on shed sh -c "$restart"
        ! on shed grep -q " $1 " "/proc/$(pid shed pinfold)/mounts" || fail "the service keeps $1 mounted"
        refused "a backup without its disk" "backup disk is missing" on shed pinfold backup-schedule --now --wait
        [ -z "$(on shed ls -A "$1")" ] || fail "something was written in the place of the disk"
        on shed mount --bind /disk "$1"
        backs_up --now
    done
    on shed umount "$1"
}

on shed pinfold config set cluster.backup_places=/media/backup >/dev/null
comes_and_goes /media/backup
step "scheduled backups reach a disk below /media, whenever it is mounted"

install -D -m 644 "$root/systemd/examples/backup-place.conf" "$work/shed/etc/systemd/system/pinfold.service.d/place.conf"
on shed systemctl daemon-reload
comes_and_goes /srv/backup
halt shed
step "and elsewhere with the example's drop-in"
