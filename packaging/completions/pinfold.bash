# bash completion for pinfold. Made by `pinfold completion bash --name pinfold`; a test keeps it true.

# What can stand behind the commands of $1: further commands, flags, arguments.
_pinfold_at() {
    children='' flags='' arguments=''
    case "$1" in
    '')
        children='init daemon up join invite open close public private swarm-key doctor selftest hash-password state config overview id peers change-secret drain rebalance scrub leftovers add get cat ls mkdir mv cp rm removed rewind versions share copies quota keep access login logout user token audit key pin status sync recover health ipfs backup backup-schedule mirror restore notify completion man version help'
        flags='--config -c --loglevel -l --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'init')
        flags='--consensus --ipfs --swarm-key --witness --loopback --public --custom-secret -s --peers --force -f --randomports --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'daemon')
        flags='--bootstrap -j --stats --upgrade -u --insecure-no-secret --config -c --loglevel -l --debug -d --help -h' ;;
    'up')
        flags='--ipfs --swarm-key --witness --loopback --public --stats --upgrade -u --insecure-no-secret --config -c --loglevel -l --debug -d --help -h' ;;
    'join')
        flags='--ipfs --swarm-key --witness --closed --once --force -f --stats --config -c --loglevel -l --debug -d --help -h' ;;
    'invite')
        arguments='words ls rm'
        flags='--boards -n --for --witness --zone --no-vote --closed --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'open')
        flags='--user --password-stdin --name --floating --new-authority --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'close')
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'public')
        arguments='path'
        flags='--all --marked --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'private')
        arguments='path'
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'swarm-key')
        arguments='file'
        flags='--show --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'doctor')
        flags='--all -a --config -c --loglevel -l --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'selftest')
        arguments='folder'
        flags='--quick --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'hash-password')
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state')
        children='export import cleanup upgrade check recover'
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state export')
        flags='--file -f --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state import')
        arguments='file'
        flags='--force -f --replication-min --rmin --replication-max --rmax --allocations --allocs --reallocate --skip-bad --drop-copied-expiries --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state cleanup')
        flags='--force -f --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state upgrade')
        flags='--force -f --yes -y --turn --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state check')
        arguments='folder'
        flags='--blocks -b --json -j --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'state recover')
        arguments='folder'
        flags='--look -l --json -j --force -f --yes -y --config -c --loglevel --encoding --enc --debug -d --help -h' ;;
    'config')
        children='upgrade check set keys'
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'config upgrade')
        flags='--users --dry-run -n --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'config check')
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'config set')
        flags='--stdin -i --dry-run -n --managed -m --keep-edits --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'config keys')
        flags='--markdown --config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'overview')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'id')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers')
        children='ls add rm zone vote limit'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers ls')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers add')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers rm')
        arguments='peer'
        flags='--stolen --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers zone')
        arguments='peer'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers vote')
        arguments='peer'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'peers limit')
        flags='--except --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'change-secret')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'drain')
        arguments='peer'
        flags='--undo --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'rebalance')
        flags='--dry-run -n --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'scrub')
        flags='--wait -w --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'leftovers')
        flags='--forget --empty --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'add')
        arguments='file'
        flags='--recursive -r --quiet -q --quieter -Q --no-stream --local --name -n --replication-min --rmin --replication-max --rmax --expire-in --metadata --allocations --allocs --no-pin --wait --wait-limit --wl --wait-timeout --wt --wrap-with-directory -w --format --layout --hidden -H --chunker -s --raw-leaves --cid-version --hash --nocopy --skip-unreadable --dereference-symlinks --replace --into --merge --quick --public --config -c --host -l --https --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'get')
        arguments='path'
        flags='--output -o --force -f --resume --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http --debug -d --help -h' ;;
    'cat')
        arguments='path'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'ls')
        arguments='path'
        flags='--search -s --limit -n --long --pins --cid --lost --at-risk --config -c --host -l --https --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mkdir')
        arguments='path'
        flags='--parents -p --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mv')
        arguments='path'
        flags='--replace --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'cp')
        arguments='path'
        flags='--replace --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'rm')
        arguments='path'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'removed')
        flags='--search -s --in --limit -n --restore --forget --empty --config -c --host -l --https --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'rewind')
        arguments='path'
        flags='--dry-run --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'versions')
        arguments='path'
        flags='--back-to --forget --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'share')
        arguments='path'
        flags='--for --until --follow --password --password-stdin --upload --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'copies')
        arguments='path'
        flags='--min --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'quota')
        arguments='path'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'keep')
        arguments='path'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'access')
        arguments='path'
        flags='--read --write --remove --others --owner --everyone --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'login')
        flags='--user --password-stdin --fingerprint --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'logout')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'user')
        children='add ls password role rm'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'user add')
        flags='--role --read-only --password-stdin --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'user ls')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'user password')
        flags='--password-stdin --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'user role')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'user rm')
        flags='--remove-folder --give-to --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'token')
        children='add ls rm'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'token add')
        flags='--for --read-only --user --folder --append-only --private --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'token ls')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'token rm')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'audit')
        flags='--limit --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'key')
        children='export'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'key export')
        flags='--output -o --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'pin')
        children='add rm update import ls'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'pin add')
        flags='--replication -r --replication-min --rmin --replication-max --rmax --allocations --allocs --name -n --mode --expire-in --metadata --no-status --ns --wait -w --wait-limit --wl --wait-timeout --wt --public --follow --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'pin rm')
        flags='--unfetched --no-status --ns --wait -w --wait-limit --wl --wait-timeout --wt --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'pin update')
        flags='--name -n --expire-in --no-status --ns --wait -w --wait-limit --wl --wait-timeout --wt --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'pin import')
        arguments='file'
        flags='--replication -r --replication-min --rmin --replication-max --rmax --allocations --allocs --name -n --expire-in --metadata --dry-run --from --from-kubo --kubo-repo --into --former-node --public --wait-timeout --wt --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'pin ls')
        flags='--filter --unfetched --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'status')
        flags='--local --filter --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'sync')
        flags='--local --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'recover')
        flags='--local --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'health')
        children='graph metrics alerts bandwidth workers'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'health graph')
        flags='--file -f --all-ipfs-peers --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http --debug -d --help -h' ;;
    'health metrics')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'health alerts')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'health bandwidth')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'health workers')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'ipfs')
        children='gc'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'ipfs gc')
        flags='--local --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'backup')
        arguments='folder'
        flags='--content --drop --keep -k --no-secrets --scrub --secrets --take-over --verify --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'backup-schedule')
        arguments='folder'
        flags='--board --at --keep -k --take-over --same-disk --now --wait -w --off --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror')
        children='ls offer withdraw add set sync update detach'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror ls')
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror offer')
        arguments='path'
        flags='--resume --yes -y --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror withdraw')
        arguments='path'
        flags='--disk --yes -y --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror add')
        arguments='path'
        flags='--name --from-disk --limit --max-age --url --fingerprint --public --every --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror set')
        arguments='path'
        flags='--name --limit --max-age --url --fingerprint --public --every --offline --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror sync')
        arguments='folder'
        flags='--assign --max-size --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror update')
        arguments='path'
        flags='--config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'mirror detach')
        arguments='path'
        flags='--yes -y --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'restore')
        arguments='folder'
        flags='--accounts --dry-run --no-accounts --only --discard --config -c --host -l --https -s --no-check-certificate --encoding --enc --timeout -t --basic-auth --force-http -f --debug -d --help -h' ;;
    'notify')
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'completion')
        arguments='words bash zsh fish'
        flags='--name -n --config -c --loglevel -l --debug -d --help -h' ;;
    'man')
        arguments='words pinfold.1 pinfold.5 ipfs-cluster-service.1 ipfs-cluster-ctl.1'
        flags='--config -c --loglevel -l --debug -d --help -h' ;;
    'version')
        flags='--config -c --loglevel -l --encoding --enc --debug -d --help -h' ;;
    'help')
        arguments='words init daemon up join invite open close public private swarm-key doctor selftest hash-password state config overview id peers change-secret drain rebalance scrub leftovers add get cat ls mkdir mv cp rm removed rewind versions share copies quota keep access login logout user token audit key pin status sync recover health ipfs backup backup-schedule mirror restore notify completion man version help'
        flags='--config -c --loglevel -l --debug -d --help -h' ;;
    *) return 1 ;;
    esac
}

# What the value of the flag $2 (without dashes) can be behind the commands of $1; fails for a switch.
_pinfold_value() {
    value=''
    case "$1:$2" in
    ':config' | \
    ':c' | \
    'init:config' | \
    'init:c' | \
    'daemon:config' | \
    'daemon:c' | \
    'up:config' | \
    'up:c' | \
    'join:config' | \
    'join:c' | \
    'invite:config' | \
    'invite:c' | \
    'open:config' | \
    'open:c' | \
    'close:config' | \
    'close:c' | \
    'public:config' | \
    'public:c' | \
    'private:config' | \
    'private:c' | \
    'swarm-key:config' | \
    'swarm-key:c' | \
    'doctor:config' | \
    'doctor:c' | \
    'selftest:config' | \
    'selftest:c' | \
    'hash-password:config' | \
    'hash-password:c' | \
    'state:config' | \
    'state:c' | \
    'state export:config' | \
    'state export:c' | \
    'state import:config' | \
    'state import:c' | \
    'state cleanup:config' | \
    'state cleanup:c' | \
    'state upgrade:config' | \
    'state upgrade:c' | \
    'state check:config' | \
    'state check:c' | \
    'state recover:config' | \
    'state recover:c' | \
    'config:config' | \
    'config:c' | \
    'config upgrade:config' | \
    'config upgrade:c' | \
    'config check:config' | \
    'config check:c' | \
    'config set:config' | \
    'config set:c' | \
    'config keys:config' | \
    'config keys:c' | \
    'overview:config' | \
    'overview:c' | \
    'id:config' | \
    'id:c' | \
    'peers:config' | \
    'peers:c' | \
    'peers ls:config' | \
    'peers ls:c' | \
    'peers add:config' | \
    'peers add:c' | \
    'peers rm:config' | \
    'peers rm:c' | \
    'peers zone:config' | \
    'peers zone:c' | \
    'peers vote:config' | \
    'peers vote:c' | \
    'peers limit:config' | \
    'peers limit:c' | \
    'change-secret:config' | \
    'change-secret:c' | \
    'drain:config' | \
    'drain:c' | \
    'rebalance:config' | \
    'rebalance:c' | \
    'scrub:config' | \
    'scrub:c' | \
    'leftovers:config' | \
    'leftovers:c' | \
    'add:config' | \
    'add:c' | \
    'get:config' | \
    'get:c' | \
    'cat:config' | \
    'cat:c' | \
    'ls:config' | \
    'ls:c' | \
    'mkdir:config' | \
    'mkdir:c' | \
    'mv:config' | \
    'mv:c' | \
    'cp:config' | \
    'cp:c' | \
    'rm:config' | \
    'rm:c' | \
    'removed:config' | \
    'removed:c' | \
    'rewind:config' | \
    'rewind:c' | \
    'versions:config' | \
    'versions:c' | \
    'share:config' | \
    'share:c' | \
    'copies:config' | \
    'copies:c' | \
    'quota:config' | \
    'quota:c' | \
    'keep:config' | \
    'keep:c' | \
    'access:config' | \
    'access:c' | \
    'login:config' | \
    'login:c' | \
    'logout:config' | \
    'logout:c' | \
    'user:config' | \
    'user:c' | \
    'user add:config' | \
    'user add:c' | \
    'user ls:config' | \
    'user ls:c' | \
    'user password:config' | \
    'user password:c' | \
    'user role:config' | \
    'user role:c' | \
    'user rm:config' | \
    'user rm:c' | \
    'token:config' | \
    'token:c' | \
    'token add:config' | \
    'token add:c' | \
    'token ls:config' | \
    'token ls:c' | \
    'token rm:config' | \
    'token rm:c' | \
    'audit:config' | \
    'audit:c' | \
    'key:config' | \
    'key:c' | \
    'key export:config' | \
    'key export:c' | \
    'pin:config' | \
    'pin:c' | \
    'pin add:config' | \
    'pin add:c' | \
    'pin rm:config' | \
    'pin rm:c' | \
    'pin update:config' | \
    'pin update:c' | \
    'pin import:kubo-repo' | \
    'pin import:config' | \
    'pin import:c' | \
    'pin ls:config' | \
    'pin ls:c' | \
    'status:config' | \
    'status:c' | \
    'sync:config' | \
    'sync:c' | \
    'recover:config' | \
    'recover:c' | \
    'health:config' | \
    'health:c' | \
    'health graph:config' | \
    'health graph:c' | \
    'health metrics:config' | \
    'health metrics:c' | \
    'health alerts:config' | \
    'health alerts:c' | \
    'health bandwidth:config' | \
    'health bandwidth:c' | \
    'health workers:config' | \
    'health workers:c' | \
    'ipfs:config' | \
    'ipfs:c' | \
    'ipfs gc:config' | \
    'ipfs gc:c' | \
    'backup:config' | \
    'backup:c' | \
    'backup-schedule:config' | \
    'backup-schedule:c' | \
    'mirror:config' | \
    'mirror:c' | \
    'mirror ls:config' | \
    'mirror ls:c' | \
    'mirror offer:config' | \
    'mirror offer:c' | \
    'mirror withdraw:config' | \
    'mirror withdraw:c' | \
    'mirror add:from-disk' | \
    'mirror add:config' | \
    'mirror add:c' | \
    'mirror set:config' | \
    'mirror set:c' | \
    'mirror sync:config' | \
    'mirror sync:c' | \
    'mirror update:config' | \
    'mirror update:c' | \
    'mirror detach:config' | \
    'mirror detach:c' | \
    'restore:config' | \
    'restore:c' | \
    'notify:config' | \
    'notify:c' | \
    'completion:config' | \
    'completion:c' | \
    'man:config' | \
    'man:c' | \
    'version:config' | \
    'version:c' | \
    'help:config' | \
    'help:c')
        value='folder' ;;
    ':loglevel' | \
    ':l' | \
    'init:loglevel' | \
    'init:l' | \
    'daemon:loglevel' | \
    'daemon:l' | \
    'up:loglevel' | \
    'up:l' | \
    'join:loglevel' | \
    'join:l' | \
    'invite:loglevel' | \
    'invite:l' | \
    'open:loglevel' | \
    'open:l' | \
    'close:loglevel' | \
    'close:l' | \
    'public:loglevel' | \
    'public:l' | \
    'private:loglevel' | \
    'private:l' | \
    'swarm-key:loglevel' | \
    'swarm-key:l' | \
    'doctor:loglevel' | \
    'doctor:l' | \
    'selftest:loglevel' | \
    'selftest:l' | \
    'hash-password:loglevel' | \
    'hash-password:l' | \
    'state:loglevel' | \
    'state:l' | \
    'state export:loglevel' | \
    'state export:l' | \
    'state import:loglevel' | \
    'state import:l' | \
    'state cleanup:loglevel' | \
    'state cleanup:l' | \
    'state upgrade:loglevel' | \
    'state upgrade:l' | \
    'state check:loglevel' | \
    'state check:l' | \
    'state recover:loglevel' | \
    'config:loglevel' | \
    'config:l' | \
    'config upgrade:loglevel' | \
    'config upgrade:l' | \
    'config check:loglevel' | \
    'config check:l' | \
    'config set:loglevel' | \
    'config set:l' | \
    'config keys:loglevel' | \
    'config keys:l' | \
    'notify:loglevel' | \
    'notify:l' | \
    'completion:loglevel' | \
    'completion:l' | \
    'man:loglevel' | \
    'man:l' | \
    'version:loglevel' | \
    'version:l' | \
    'help:loglevel' | \
    'help:l')
        value='words critical error warning notice info debug trace' ;;
    ':host' | \
    ':l' | \
    ':timeout' | \
    ':t' | \
    ':basic-auth' | \
    'init:public' | \
    'init:peers' | \
    'daemon:bootstrap' | \
    'daemon:j' | \
    'up:public' | \
    'invite:boards' | \
    'invite:n' | \
    'invite:for' | \
    'invite:zone' | \
    'open:user' | \
    'open:name' | \
    'open:floating' | \
    'doctor:host' | \
    'doctor:l' | \
    'doctor:timeout' | \
    'doctor:t' | \
    'doctor:basic-auth' | \
    'state import:replication-min' | \
    'state import:rmin' | \
    'state import:replication-max' | \
    'state import:rmax' | \
    'state upgrade:turn' | \
    'overview:host' | \
    'overview:l' | \
    'overview:timeout' | \
    'overview:t' | \
    'overview:basic-auth' | \
    'id:host' | \
    'id:l' | \
    'id:timeout' | \
    'id:t' | \
    'id:basic-auth' | \
    'peers:host' | \
    'peers:l' | \
    'peers:timeout' | \
    'peers:t' | \
    'peers:basic-auth' | \
    'peers ls:host' | \
    'peers ls:l' | \
    'peers ls:timeout' | \
    'peers ls:t' | \
    'peers ls:basic-auth' | \
    'peers add:host' | \
    'peers add:l' | \
    'peers add:timeout' | \
    'peers add:t' | \
    'peers add:basic-auth' | \
    'peers rm:host' | \
    'peers rm:l' | \
    'peers rm:timeout' | \
    'peers rm:t' | \
    'peers rm:basic-auth' | \
    'peers zone:host' | \
    'peers zone:l' | \
    'peers zone:timeout' | \
    'peers zone:t' | \
    'peers zone:basic-auth' | \
    'peers vote:host' | \
    'peers vote:l' | \
    'peers vote:timeout' | \
    'peers vote:t' | \
    'peers vote:basic-auth' | \
    'peers limit:except' | \
    'peers limit:host' | \
    'peers limit:l' | \
    'peers limit:timeout' | \
    'peers limit:t' | \
    'peers limit:basic-auth' | \
    'change-secret:host' | \
    'change-secret:l' | \
    'change-secret:timeout' | \
    'change-secret:t' | \
    'change-secret:basic-auth' | \
    'drain:host' | \
    'drain:l' | \
    'drain:timeout' | \
    'drain:t' | \
    'drain:basic-auth' | \
    'rebalance:host' | \
    'rebalance:l' | \
    'rebalance:timeout' | \
    'rebalance:t' | \
    'rebalance:basic-auth' | \
    'scrub:host' | \
    'scrub:l' | \
    'scrub:timeout' | \
    'scrub:t' | \
    'scrub:basic-auth' | \
    'leftovers:forget' | \
    'leftovers:host' | \
    'leftovers:l' | \
    'leftovers:timeout' | \
    'leftovers:t' | \
    'leftovers:basic-auth' | \
    'add:name' | \
    'add:n' | \
    'add:replication-min' | \
    'add:rmin' | \
    'add:replication-max' | \
    'add:rmax' | \
    'add:expire-in' | \
    'add:metadata' | \
    'add:wait-limit' | \
    'add:wl' | \
    'add:wait-timeout' | \
    'add:wt' | \
    'add:chunker' | \
    'add:s' | \
    'add:replace' | \
    'add:host' | \
    'add:l' | \
    'add:timeout' | \
    'add:t' | \
    'add:basic-auth' | \
    'get:host' | \
    'get:l' | \
    'get:timeout' | \
    'get:t' | \
    'get:basic-auth' | \
    'cat:host' | \
    'cat:l' | \
    'cat:timeout' | \
    'cat:t' | \
    'cat:basic-auth' | \
    'ls:search' | \
    'ls:s' | \
    'ls:limit' | \
    'ls:n' | \
    'ls:host' | \
    'ls:l' | \
    'ls:timeout' | \
    'ls:t' | \
    'ls:basic-auth' | \
    'mkdir:host' | \
    'mkdir:l' | \
    'mkdir:timeout' | \
    'mkdir:t' | \
    'mkdir:basic-auth' | \
    'mv:host' | \
    'mv:l' | \
    'mv:timeout' | \
    'mv:t' | \
    'mv:basic-auth' | \
    'cp:host' | \
    'cp:l' | \
    'cp:timeout' | \
    'cp:t' | \
    'cp:basic-auth' | \
    'rm:host' | \
    'rm:l' | \
    'rm:timeout' | \
    'rm:t' | \
    'rm:basic-auth' | \
    'removed:search' | \
    'removed:s' | \
    'removed:in' | \
    'removed:limit' | \
    'removed:n' | \
    'removed:restore' | \
    'removed:forget' | \
    'removed:host' | \
    'removed:l' | \
    'removed:timeout' | \
    'removed:t' | \
    'removed:basic-auth' | \
    'rewind:host' | \
    'rewind:l' | \
    'rewind:timeout' | \
    'rewind:t' | \
    'rewind:basic-auth' | \
    'versions:back-to' | \
    'versions:forget' | \
    'versions:host' | \
    'versions:l' | \
    'versions:timeout' | \
    'versions:t' | \
    'versions:basic-auth' | \
    'share:for' | \
    'share:until' | \
    'share:upload' | \
    'share:host' | \
    'share:l' | \
    'share:timeout' | \
    'share:t' | \
    'share:basic-auth' | \
    'copies:min' | \
    'copies:host' | \
    'copies:l' | \
    'copies:timeout' | \
    'copies:t' | \
    'copies:basic-auth' | \
    'quota:host' | \
    'quota:l' | \
    'quota:timeout' | \
    'quota:t' | \
    'quota:basic-auth' | \
    'keep:host' | \
    'keep:l' | \
    'keep:timeout' | \
    'keep:t' | \
    'keep:basic-auth' | \
    'access:read' | \
    'access:write' | \
    'access:remove' | \
    'access:owner' | \
    'access:host' | \
    'access:l' | \
    'access:timeout' | \
    'access:t' | \
    'access:basic-auth' | \
    'login:user' | \
    'login:fingerprint' | \
    'login:host' | \
    'login:l' | \
    'login:timeout' | \
    'login:t' | \
    'login:basic-auth' | \
    'logout:host' | \
    'logout:l' | \
    'logout:timeout' | \
    'logout:t' | \
    'logout:basic-auth' | \
    'user:host' | \
    'user:l' | \
    'user:timeout' | \
    'user:t' | \
    'user:basic-auth' | \
    'user add:host' | \
    'user add:l' | \
    'user add:timeout' | \
    'user add:t' | \
    'user add:basic-auth' | \
    'user ls:host' | \
    'user ls:l' | \
    'user ls:timeout' | \
    'user ls:t' | \
    'user ls:basic-auth' | \
    'user password:host' | \
    'user password:l' | \
    'user password:timeout' | \
    'user password:t' | \
    'user password:basic-auth' | \
    'user role:host' | \
    'user role:l' | \
    'user role:timeout' | \
    'user role:t' | \
    'user role:basic-auth' | \
    'user rm:give-to' | \
    'user rm:host' | \
    'user rm:l' | \
    'user rm:timeout' | \
    'user rm:t' | \
    'user rm:basic-auth' | \
    'token:host' | \
    'token:l' | \
    'token:timeout' | \
    'token:t' | \
    'token:basic-auth' | \
    'token add:for' | \
    'token add:user' | \
    'token add:host' | \
    'token add:l' | \
    'token add:timeout' | \
    'token add:t' | \
    'token add:basic-auth' | \
    'token ls:host' | \
    'token ls:l' | \
    'token ls:timeout' | \
    'token ls:t' | \
    'token ls:basic-auth' | \
    'token rm:host' | \
    'token rm:l' | \
    'token rm:timeout' | \
    'token rm:t' | \
    'token rm:basic-auth' | \
    'audit:limit' | \
    'audit:host' | \
    'audit:l' | \
    'audit:timeout' | \
    'audit:t' | \
    'audit:basic-auth' | \
    'key:host' | \
    'key:l' | \
    'key:timeout' | \
    'key:t' | \
    'key:basic-auth' | \
    'key export:host' | \
    'key export:l' | \
    'key export:timeout' | \
    'key export:t' | \
    'key export:basic-auth' | \
    'pin:host' | \
    'pin:l' | \
    'pin:timeout' | \
    'pin:t' | \
    'pin:basic-auth' | \
    'pin add:replication' | \
    'pin add:r' | \
    'pin add:replication-min' | \
    'pin add:rmin' | \
    'pin add:replication-max' | \
    'pin add:rmax' | \
    'pin add:name' | \
    'pin add:n' | \
    'pin add:expire-in' | \
    'pin add:metadata' | \
    'pin add:wait-limit' | \
    'pin add:wl' | \
    'pin add:wait-timeout' | \
    'pin add:wt' | \
    'pin add:host' | \
    'pin add:l' | \
    'pin add:timeout' | \
    'pin add:t' | \
    'pin add:basic-auth' | \
    'pin rm:wait-limit' | \
    'pin rm:wl' | \
    'pin rm:wait-timeout' | \
    'pin rm:wt' | \
    'pin rm:host' | \
    'pin rm:l' | \
    'pin rm:timeout' | \
    'pin rm:t' | \
    'pin rm:basic-auth' | \
    'pin update:name' | \
    'pin update:n' | \
    'pin update:expire-in' | \
    'pin update:wait-limit' | \
    'pin update:wl' | \
    'pin update:wait-timeout' | \
    'pin update:wt' | \
    'pin update:host' | \
    'pin update:l' | \
    'pin update:timeout' | \
    'pin update:t' | \
    'pin update:basic-auth' | \
    'pin import:replication' | \
    'pin import:r' | \
    'pin import:replication-min' | \
    'pin import:rmin' | \
    'pin import:replication-max' | \
    'pin import:rmax' | \
    'pin import:name' | \
    'pin import:n' | \
    'pin import:expire-in' | \
    'pin import:metadata' | \
    'pin import:from' | \
    'pin import:from-kubo' | \
    'pin import:former-node' | \
    'pin import:wait-timeout' | \
    'pin import:wt' | \
    'pin import:host' | \
    'pin import:l' | \
    'pin import:timeout' | \
    'pin import:t' | \
    'pin import:basic-auth' | \
    'pin ls:host' | \
    'pin ls:l' | \
    'pin ls:timeout' | \
    'pin ls:t' | \
    'pin ls:basic-auth' | \
    'status:host' | \
    'status:l' | \
    'status:timeout' | \
    'status:t' | \
    'status:basic-auth' | \
    'sync:host' | \
    'sync:l' | \
    'sync:timeout' | \
    'sync:t' | \
    'sync:basic-auth' | \
    'recover:host' | \
    'recover:l' | \
    'recover:timeout' | \
    'recover:t' | \
    'recover:basic-auth' | \
    'health:host' | \
    'health:l' | \
    'health:timeout' | \
    'health:t' | \
    'health:basic-auth' | \
    'health graph:host' | \
    'health graph:l' | \
    'health graph:timeout' | \
    'health graph:t' | \
    'health graph:basic-auth' | \
    'health metrics:host' | \
    'health metrics:l' | \
    'health metrics:timeout' | \
    'health metrics:t' | \
    'health metrics:basic-auth' | \
    'health alerts:host' | \
    'health alerts:l' | \
    'health alerts:timeout' | \
    'health alerts:t' | \
    'health alerts:basic-auth' | \
    'health bandwidth:host' | \
    'health bandwidth:l' | \
    'health bandwidth:timeout' | \
    'health bandwidth:t' | \
    'health bandwidth:basic-auth' | \
    'health workers:host' | \
    'health workers:l' | \
    'health workers:timeout' | \
    'health workers:t' | \
    'health workers:basic-auth' | \
    'ipfs:host' | \
    'ipfs:l' | \
    'ipfs:timeout' | \
    'ipfs:t' | \
    'ipfs:basic-auth' | \
    'ipfs gc:host' | \
    'ipfs gc:l' | \
    'ipfs gc:timeout' | \
    'ipfs gc:t' | \
    'ipfs gc:basic-auth' | \
    'backup:drop' | \
    'backup:keep' | \
    'backup:k' | \
    'backup:scrub' | \
    'backup:host' | \
    'backup:l' | \
    'backup:timeout' | \
    'backup:t' | \
    'backup:basic-auth' | \
    'backup-schedule:board' | \
    'backup-schedule:at' | \
    'backup-schedule:keep' | \
    'backup-schedule:k' | \
    'backup-schedule:host' | \
    'backup-schedule:l' | \
    'backup-schedule:timeout' | \
    'backup-schedule:t' | \
    'backup-schedule:basic-auth' | \
    'mirror:host' | \
    'mirror:l' | \
    'mirror:timeout' | \
    'mirror:t' | \
    'mirror:basic-auth' | \
    'mirror ls:host' | \
    'mirror ls:l' | \
    'mirror ls:timeout' | \
    'mirror ls:t' | \
    'mirror ls:basic-auth' | \
    'mirror offer:host' | \
    'mirror offer:l' | \
    'mirror offer:timeout' | \
    'mirror offer:t' | \
    'mirror offer:basic-auth' | \
    'mirror withdraw:disk' | \
    'mirror withdraw:host' | \
    'mirror withdraw:l' | \
    'mirror withdraw:timeout' | \
    'mirror withdraw:t' | \
    'mirror withdraw:basic-auth' | \
    'mirror add:name' | \
    'mirror add:limit' | \
    'mirror add:max-age' | \
    'mirror add:url' | \
    'mirror add:fingerprint' | \
    'mirror add:every' | \
    'mirror add:host' | \
    'mirror add:l' | \
    'mirror add:timeout' | \
    'mirror add:t' | \
    'mirror add:basic-auth' | \
    'mirror set:name' | \
    'mirror set:limit' | \
    'mirror set:max-age' | \
    'mirror set:url' | \
    'mirror set:fingerprint' | \
    'mirror set:every' | \
    'mirror set:host' | \
    'mirror set:l' | \
    'mirror set:timeout' | \
    'mirror set:t' | \
    'mirror set:basic-auth' | \
    'mirror sync:max-size' | \
    'mirror sync:host' | \
    'mirror sync:l' | \
    'mirror sync:timeout' | \
    'mirror sync:t' | \
    'mirror sync:basic-auth' | \
    'mirror update:host' | \
    'mirror update:l' | \
    'mirror update:timeout' | \
    'mirror update:t' | \
    'mirror update:basic-auth' | \
    'mirror detach:host' | \
    'mirror detach:l' | \
    'mirror detach:timeout' | \
    'mirror detach:t' | \
    'mirror detach:basic-auth' | \
    'restore:host' | \
    'restore:l' | \
    'restore:timeout' | \
    'restore:t' | \
    'restore:basic-auth')
        value='' ;;
    ':encoding' | \
    ':enc' | \
    'init:encoding' | \
    'init:enc' | \
    'invite:encoding' | \
    'invite:enc' | \
    'open:encoding' | \
    'open:enc' | \
    'close:encoding' | \
    'close:enc' | \
    'public:encoding' | \
    'public:enc' | \
    'private:encoding' | \
    'private:enc' | \
    'swarm-key:encoding' | \
    'swarm-key:enc' | \
    'doctor:encoding' | \
    'doctor:enc' | \
    'selftest:encoding' | \
    'selftest:enc' | \
    'hash-password:encoding' | \
    'hash-password:enc' | \
    'state:encoding' | \
    'state:enc' | \
    'state export:encoding' | \
    'state export:enc' | \
    'state import:encoding' | \
    'state import:enc' | \
    'state cleanup:encoding' | \
    'state cleanup:enc' | \
    'state upgrade:encoding' | \
    'state upgrade:enc' | \
    'state check:encoding' | \
    'state check:enc' | \
    'state recover:encoding' | \
    'state recover:enc' | \
    'config:encoding' | \
    'config:enc' | \
    'config upgrade:encoding' | \
    'config upgrade:enc' | \
    'config check:encoding' | \
    'config check:enc' | \
    'config set:encoding' | \
    'config set:enc' | \
    'config keys:encoding' | \
    'config keys:enc' | \
    'overview:encoding' | \
    'overview:enc' | \
    'id:encoding' | \
    'id:enc' | \
    'peers:encoding' | \
    'peers:enc' | \
    'peers ls:encoding' | \
    'peers ls:enc' | \
    'peers add:encoding' | \
    'peers add:enc' | \
    'peers rm:encoding' | \
    'peers rm:enc' | \
    'peers zone:encoding' | \
    'peers zone:enc' | \
    'peers vote:encoding' | \
    'peers vote:enc' | \
    'peers limit:encoding' | \
    'peers limit:enc' | \
    'change-secret:encoding' | \
    'change-secret:enc' | \
    'drain:encoding' | \
    'drain:enc' | \
    'rebalance:encoding' | \
    'rebalance:enc' | \
    'scrub:encoding' | \
    'scrub:enc' | \
    'leftovers:encoding' | \
    'leftovers:enc' | \
    'add:encoding' | \
    'add:enc' | \
    'get:encoding' | \
    'get:enc' | \
    'cat:encoding' | \
    'cat:enc' | \
    'ls:encoding' | \
    'ls:enc' | \
    'mkdir:encoding' | \
    'mkdir:enc' | \
    'mv:encoding' | \
    'mv:enc' | \
    'cp:encoding' | \
    'cp:enc' | \
    'rm:encoding' | \
    'rm:enc' | \
    'removed:encoding' | \
    'removed:enc' | \
    'rewind:encoding' | \
    'rewind:enc' | \
    'versions:encoding' | \
    'versions:enc' | \
    'share:encoding' | \
    'share:enc' | \
    'copies:encoding' | \
    'copies:enc' | \
    'quota:encoding' | \
    'quota:enc' | \
    'keep:encoding' | \
    'keep:enc' | \
    'access:encoding' | \
    'access:enc' | \
    'login:encoding' | \
    'login:enc' | \
    'logout:encoding' | \
    'logout:enc' | \
    'user:encoding' | \
    'user:enc' | \
    'user add:encoding' | \
    'user add:enc' | \
    'user ls:encoding' | \
    'user ls:enc' | \
    'user password:encoding' | \
    'user password:enc' | \
    'user role:encoding' | \
    'user role:enc' | \
    'user rm:encoding' | \
    'user rm:enc' | \
    'token:encoding' | \
    'token:enc' | \
    'token add:encoding' | \
    'token add:enc' | \
    'token ls:encoding' | \
    'token ls:enc' | \
    'token rm:encoding' | \
    'token rm:enc' | \
    'audit:encoding' | \
    'audit:enc' | \
    'key:encoding' | \
    'key:enc' | \
    'key export:encoding' | \
    'key export:enc' | \
    'pin:encoding' | \
    'pin:enc' | \
    'pin add:encoding' | \
    'pin add:enc' | \
    'pin rm:encoding' | \
    'pin rm:enc' | \
    'pin update:encoding' | \
    'pin update:enc' | \
    'pin import:encoding' | \
    'pin import:enc' | \
    'pin ls:encoding' | \
    'pin ls:enc' | \
    'status:encoding' | \
    'status:enc' | \
    'sync:encoding' | \
    'sync:enc' | \
    'recover:encoding' | \
    'recover:enc' | \
    'health:encoding' | \
    'health:enc' | \
    'health graph:encoding' | \
    'health graph:enc' | \
    'health metrics:encoding' | \
    'health metrics:enc' | \
    'health alerts:encoding' | \
    'health alerts:enc' | \
    'health bandwidth:encoding' | \
    'health bandwidth:enc' | \
    'health workers:encoding' | \
    'health workers:enc' | \
    'ipfs:encoding' | \
    'ipfs:enc' | \
    'ipfs gc:encoding' | \
    'ipfs gc:enc' | \
    'backup:encoding' | \
    'backup:enc' | \
    'backup-schedule:encoding' | \
    'backup-schedule:enc' | \
    'mirror:encoding' | \
    'mirror:enc' | \
    'mirror ls:encoding' | \
    'mirror ls:enc' | \
    'mirror offer:encoding' | \
    'mirror offer:enc' | \
    'mirror withdraw:encoding' | \
    'mirror withdraw:enc' | \
    'mirror add:encoding' | \
    'mirror add:enc' | \
    'mirror set:encoding' | \
    'mirror set:enc' | \
    'mirror sync:encoding' | \
    'mirror sync:enc' | \
    'mirror update:encoding' | \
    'mirror update:enc' | \
    'mirror detach:encoding' | \
    'mirror detach:enc' | \
    'restore:encoding' | \
    'restore:enc' | \
    'notify:encoding' | \
    'notify:enc' | \
    'version:encoding' | \
    'version:enc')
        value='words text json' ;;
    'init:consensus')
        value='words raft crdt' ;;
    'init:ipfs' | \
    'up:ipfs' | \
    'join:ipfs')
        value='words embedded kubo' ;;
    'init:swarm-key' | \
    'up:swarm-key' | \
    'join:swarm-key' | \
    'state export:file' | \
    'state export:f' | \
    'config set:managed' | \
    'config set:m' | \
    'get:output' | \
    'get:o' | \
    'key export:output' | \
    'key export:o' | \
    'health graph:file' | \
    'health graph:f')
        value='file' ;;
    'state import:allocations' | \
    'state import:allocs' | \
    'add:allocations' | \
    'add:allocs' | \
    'pin add:allocations' | \
    'pin add:allocs' | \
    'pin import:allocations' | \
    'pin import:allocs')
        value='peers' ;;
    'add:format')
        value='words unixfs car' ;;
    'add:layout')
        value='words balanced trickle' ;;
    'add:cid-version')
        value='words 0 1' ;;
    'add:hash')
        value='words sha2-256' ;;
    'add:into' | \
    'token add:folder' | \
    'pin import:into' | \
    'mirror sync:assign' | \
    'restore:only')
        value='path' ;;
    'access:others')
        value='words none read write' ;;
    'user add:role')
        value='words admin member guest read-only' ;;
    'pin add:mode')
        value='words recursive direct' ;;
    'pin ls:filter')
        value='list pin meta-pin clusterdag-pin shard-pin all' ;;
    'status:filter')
        value='list cluster_error error pin_error pin_queued pinned pinning queued remote sharded unexpectedly_unpinned unpin_error unpin_queued unpinned unpinning' ;;
    'completion:name' | \
    'completion:n')
        value='words pinfold ipfs-cluster-service ipfs-cluster-ctl' ;;
    *) return 1 ;;
    esac
}

# The peers, as the peer of this machine knows them; nothing when it does not answer at once.
_pinfold_peers() {
    command pinfold --timeout 1 peers ls 2>/dev/null | sed -n 's/^\([A-Za-z0-9]\{40,\}\) |.*/\1/p'
}

# Offers what the action $1 says.
_pinfold_offer() {
    local action=${1%% *} words='' before=''
    case "$1" in *' '*) words=${1#* } ;; esac
    case "$action" in
    file)
        compopt -o filenames 2>/dev/null
        mapfile -t COMPREPLY < <(compgen -f -- "$cur")
        return ;;
    folder)
        compopt -o filenames 2>/dev/null
        mapfile -t COMPREPLY < <(compgen -d -- "$cur")
        return ;;
    path)
        compopt -o filenames 2>/dev/null
        words=${cur#[\"\']}
        mapfile -t COMPREPLY < <(command pinfold --timeout 1 ls --complete -- "${words//\\/}" 2>/dev/null)
        if [[ ${COMPREPLY[0]-} == */ ]]; then compopt -o nospace 2>/dev/null; fi
        return ;;
    peer | peers) words=$(_pinfold_peers) ;;
    esac
    case "$action:$cur" in list:*,* | peers:*,*) before=${cur%,*}, ;; esac
    case "$action" in list | peers) compopt -o nospace 2>/dev/null ;; esac
    mapfile -t COMPREPLY < <(compgen -P "$before" -W "$words" -- "${cur#"$before"}")
}

_pinfold() {
    local cur=${COMP_WORDS[COMP_CWORD]} at='' pending='' plain='' word i
    local children flags arguments value
    COMPREPLY=()
    _pinfold_at ''
    for ((i = 1; i < COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        if [[ -n $pending ]]; then
            # --flag=value comes as three words.
            [[ $word == = ]] || pending=''
        elif [[ -n $plain ]]; then
            :
        elif [[ $word == -- ]]; then
            plain=yes
        elif [[ $word == -?* ]]; then
            word=${word#-}
            if _pinfold_value "$at" "${word#-}"; then pending=${word#-}; fi
        elif [[ " $children " == *" $word "* ]]; then
            at=${at:+$at }$word
            _pinfold_at "$at"
        fi
    done
    if [[ -n $pending ]]; then
        [[ $cur == = ]] && cur=''
        _pinfold_value "$at" "$pending" && [[ -n $value ]] && _pinfold_offer "$value"
    elif [[ $cur == -* && -z $plain ]]; then
        mapfile -t COMPREPLY < <(compgen -W "$flags" -- "$cur")
    elif [[ -n $children ]]; then
        mapfile -t COMPREPLY < <(compgen -W "$children" -- "$cur")
    elif [[ -n $arguments ]]; then
        _pinfold_offer "$arguments"
    fi
    return 0
}

complete -F _pinfold pinfold
