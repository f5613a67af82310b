#!/usr/bin/env python3
"""System calls and instructions per pin. Unlike times, they hardly depend on how busy the machine is.

usage: benches/counts.py [--pins 1000] [--clients 1]
Three peers with the mock IPFS daemon; the pins are sent to the leader. Needs strace and valgrind. Both slow the peers
down, so heartbeats and other chores weigh more than they do at full speed.
"""
import argparse, os, re, signal, subprocess, tempfile, time
import cluster, fleet

ROLES = ("leader", "follower")
# Long enough for the followers to pin what the leader has acknowledged.
SETTLE = 1


def patient(_: int, config: dict) -> None:
    config["consensus"]["raft"]["election_timeout"] = "20s"


def pin(side: cluster.Pinfold, bins: str, clients: int, pins: int) -> None:
    subprocess.run([f"{bins}/load", "pinn", side.url(), str(clients), str(pins)], check=True, capture_output=True)
    time.sleep(SETTLE)


def system_calls(folder: str, bins: str, clients: int, pins: int) -> None:
    side = cluster.Pinfold(folder, bins, change=patient)
    try:
        for role, pid in zip(ROLES, side.pids()):
            report = os.path.join(folder, role)
            tracer = subprocess.Popen(["strace", "-f", "-c", "-U", "name,calls", "-o", report, "-p", str(pid)], stderr=subprocess.PIPE)
            tracer.stderr.readline()
            pin(side, bins, clients, pins)
            tracer.send_signal(signal.SIGINT)
            tracer.communicate()
            calls = {name: int(count) / pins for name, count in re.findall(r"^(\w+) +(\d+)$", open(report).read(), re.M)}
            total = calls.pop("total")
            most = ", ".join(f"{count:.1f} {name}" for name, count in sorted(calls.items(), key=lambda c: -c[1]) if count >= 0.05)
            print(f"{role}: {total:.1f} system calls per pin ({most})", flush=True)
    finally:
        side.stop()


def instructions(folder: str, bins: str, clients: int, pins: int) -> None:
    counter = ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={folder}/%p.out"]
    side = cluster.Pinfold(folder, bins, change=patient, wrapper=counter)
    pids = side.pids()[: len(ROLES)]

    def count(switch: str) -> None:
        subprocess.run(["callgrind_control", "-i", switch, *map(str, pids)], check=True, capture_output=True)

    try:
        count("on")
        pin(side, bins, clients, pins)
        count("off")
    finally:
        side.stop()
    for role, pid in zip(ROLES, pids):
        total = re.search(r"^totals: (\d+)", open(f"{folder}/{pid}.out").read(), re.M).group(1)
        print(f"{role}: {int(total) / pins:,.0f} instructions per pin", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pins", type=int, default=1_000)
    parser.add_argument("--clients", type=int, default=1)
    options, bins = parser.parse_args(), fleet.tools()
    for measure in (system_calls, instructions):
        with tempfile.TemporaryDirectory(prefix="pinfold-counts-") as folder:
            measure(folder, bins, options.clients, options.pins)


if __name__ == "__main__":
    main()
