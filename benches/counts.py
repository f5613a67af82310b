#!/usr/bin/env python3
"""System calls and instructions per pin. Unlike times, they hardly depend on how busy the machine is.

usage: benches/counts.py [--pins 1000] [--clients 1] [--files]
Three peers with the mock IPFS daemon; the pins are sent to the leader. With --files, the peers have embedded nodes and
each pin is a new file of 4 KiB, sent over WebDAV. Needs strace and valgrind. Both slow the peers down, so heartbeats and
other chores weigh more than they do at full speed.
"""
import argparse, os, re, signal, subprocess, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
import cluster, fleet

ROLES = ("leader", "follower")
# Long enough for the followers to pin what the leader has acknowledged.
SETTLE = 1
# Long enough for the peers to become voters and connect their IPFS nodes.
FORM = 3


def patient(_: int, config: dict) -> None:
    config["consensus"]["raft"]["election_timeout"] = "20s"


def pin(side: cluster.Pinfold, bins: str, clients: int, pins: int) -> None:
    if side.embedded:
        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(write_files, [side.url()] * clients, [pins // clients] * clients))
    else:
        subprocess.run([f"{bins}/load", "pinn", side.url(), str(clients), str(pins)], check=True, capture_output=True)
    time.sleep(SETTLE)


def write_files(url: str, count: int) -> None:
    connection = HTTPConnection(url.removeprefix("http://"))
    for _ in range(count):
        connection.request("PUT", f"/dav/{os.urandom(8).hex()}", os.urandom(4096))
        answer = connection.getresponse()
        if answer.read() or answer.status != 201:
            raise SystemExit(f"a file was not stored: status {answer.status}")


def system_calls(folder: str, bins: str, clients: int, pins: int, files: bool) -> None:
    side = cluster.Pinfold(folder, bins, embedded=files, change=patient)
    try:
        time.sleep(FORM)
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


def instructions(folder: str, bins: str, clients: int, pins: int, files: bool) -> None:
    counter = ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={folder}/%p.out"]
    side = cluster.Pinfold(folder, bins, embedded=files, change=patient, wrapper=counter)
    pids = side.pids()[: len(ROLES)]

    def count(switch: str) -> None:
        subprocess.run(["callgrind_control", "-i", switch, *map(str, pids)], check=True, capture_output=True)

    try:
        time.sleep(FORM)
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
    parser.add_argument("--files", action="store_true")
    options, bins = parser.parse_args(), fleet.tools()
    for measure in (system_calls, instructions):
        with tempfile.TemporaryDirectory(prefix="pinfold-counts-") as folder:
            measure(folder, bins, options.clients, options.pins, options.files)


if __name__ == "__main__":
    main()
