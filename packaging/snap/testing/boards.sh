# shellcheck shell=sh
# The emulated boards of packaging/snap/test-confined. Source it in a network namespace without a way out, with $system (see
# packaging/snap/testing/system) and a temporary folder $work. The boards are called one and two.

# Without a hypervisor everything takes long, more so on a machine that is compiling.
PATIENCE=600

# wait_for WHAT COMMAND...
wait_for() {
    awaited=$1 deadline=$(($(date +%s) + PATIENCE))
    shift
    until answer=$("$@" 2>&1); do
        [ "$(date +%s)" -lt "$deadline" ] || die "missed deadline: waited for $awaited: $answer"
        sleep 1
    done
}

address_of() {
    case $1 in
        one) echo 10.78.0.11 ;;
        two) echo 10.78.0.12 ;;
    esac
}

network_up() {
    [ -z "$(ip route show default)" ] || die "the emulated boards must not reach any other network"
    ip link set lo up
    ip link add lan type bridge mcast_snooping 0
    ip address add 10.78.0.1/24 dev lan
    ip link set lan up
}

# make_board BOARD: a copy of the system, and an empty second disk.
make_board() {
    cp --sparse=always "${system:?}/disk.img" "${work:?}/$1.card"
    mkfs.ext4 -q "$work/$1.disk" 2G >/dev/null
    ip tuntap add "tap-$1" mode tap
    ip link set "tap-$1" master lan up
}

power_on() {
    address=$(address_of "$1")
    # With address randomisation, the emulator translates a program again on every run.
    qemu-system-x86_64 -machine "q35,accel=${PINFOLD_QEMU_ACCEL:-kvm:tcg}" -m 1024 -nodefaults -display none -serial "file:$work/$1.console" \
        -kernel "$system/vmlinuz" -initrd "$system/initrd.img" \
        -append "root=/dev/vda rw console=ttyS0 quiet log_buf_len=8M net.ifnames=0 norandmaps mitigations=off cryptomgr.notests \
            systemd.hostname=$1 systemd.setenv=BOARD_ADDRESS=$address/24" \
        -drive "if=virtio,format=raw,cache=unsafe,file=$work/$1.card" -drive "if=virtio,format=raw,cache=unsafe,file=$work/$1.disk" \
        -netdev "tap,id=lan,ifname=tap-$1,script=no,downscript=no" -device "virtio-net-pci,romfile=,netdev=lan,mac=40:54:00:00:00:${address##*.}" \
        -device virtio-rng-pci </dev/null >"$work/$1.emulator" 2>&1 &
    echo $! >"$work/$1.pid"
}

cut_power() {
    [ -e "$work/$1.pid" ] || return 0
    emulator=$(cat "$work/$1.pid")
    kill -KILL "$emulator" 2>/dev/null || true
    wait "$emulator" 2>/dev/null || true
    rm -f "$work/$1.pid" "$work/$1.ssh"
}

# on BOARD SCRIPT: runs it as ann, the board's owner, who may use sudo.
on() {
    ssh -F none -i "$system/key" -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o BatchMode=yes -o LogLevel=error \
        -o ConnectTimeout=60 -o ServerAliveInterval=60 -o ControlMaster=auto -o "ControlPath=$work/$1.ssh" -o ControlPersist=yes \
        "ann@$(address_of "$1")" "set -e; PATH=\$PATH:/snap/bin; $2"
}

# Installs the stand-ins for what snapd would fetch from the store.
prepare_snapd() {
    wait_for "board $1 to start" on "$1" true
    on "$1" 'sudo snap wait system seed.loaded
        sudo snap set system store.access=offline
        sudo snap install --dangerous /root/snapd.snap
        sudo snap install --dangerous /root/core24.snap' >"$work/$1.snapd" 2>&1 ||
        die "snapd does not work on board $1: $(cat "$work/$1.snapd")"
}
