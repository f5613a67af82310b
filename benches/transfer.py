#!/usr/bin/env python3
"""How fast content moves into, between and out of three peers, beside Kubo, ipfs-cluster and the bare disk.

usage: benches/transfer.py [--mib 512] [--rounds 5] [--seconds 3] [--only large|small] [--alone] NAME=EXECUTABLE ...

All sides run at once and take turns, so that a slow minute hits them alike. A row has the median of the rounds. CPU time and
page faults are those of all peers, without the client. --alone leaves out Kubo and ipfs-cluster. Needs curl and openssl.
"""

import argparse
import hashlib
import os
import re
import shutil
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import cluster
import fleet
import ipfs

MIB = 1 << 20
GATEWAY_PORT_OFFSET = 800
# Long enough for the followers to pin what the leader has acknowledged.
SETTLE = 0.3


@dataclass
class Sample:
    """The cost of `amount` mebibytes, files or pins."""

    amount: int
    seconds: float = 0
    cpu: float = 0
    faults: int = 0


def usage(pids: Sequence[int]) -> tuple[float, int]:
    """CPU seconds and minor page faults so far."""
    faults = sum(int(Path(f"/proc/{pid}/stat").read_text().rsplit(")")[-1].split()[7]) for pid in pids)
    return sum(fleet.processor(pid) for pid in pids), faults


class Results:
    def __init__(self, names: list[str]) -> None:
        self.names = names
        self.rows: dict[tuple[str, str], list[Sample]] = defaultdict(list)

    @contextmanager
    def measure(self, what: str, side: str, pids: Sequence[int], amount: int = 0) -> Iterator[Sample]:
        # Otherwise this step would pay for what the previous one has left unflushed.
        os.sync()
        sample, before, began = Sample(amount), usage(pids), time.monotonic()
        yield sample
        sample.seconds = time.monotonic() - began
        time.sleep(SETTLE)
        after = usage(pids)
        sample.cpu, sample.faults = after[0] - before[0], after[1] - before[1]
        self.rows[what, side].append(sample)

    def print(self) -> None:
        print(f"| what | side | per second (range) | CPU µs each | page faults each | {self.names[0]}'s lead in rate, CPU |")
        print("|---" * 6 + "|")
        for (what, side), samples in sorted(self.rows.items(), key=lambda row: row[0][0]):
            rates = [s.amount / s.seconds for s in samples]
            cpu = statistics.median(s.cpu / s.amount for s in samples) * 1e6
            faults = statistics.median(s.faults / s.amount for s in samples)
            rate = f"{statistics.median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})"
            print(f"| {what} | {side} | {rate} | {cpu:,.0f} | {faults:.1f} | {self.lead(what, side)} |")

    def lead(self, what: str, side: str) -> str:
        if side == self.names[0] or (what, self.names[0]) not in self.rows:
            return ""
        pairs = list(zip(self.rows[what, self.names[0]], self.rows[what, side], strict=True))
        rate = statistics.median(a.amount / a.seconds * b.seconds / b.amount for a, b in pairs)
        cpu = statistics.median(a.amount / a.cpu * b.cpu / b.amount for a, b in pairs)
        return f"{rate:.2f}x, {cpu:.2f}x"


def make_certificate(folder: Path) -> dict[str, str]:
    """Makes a certificate that this script's clients trust, and returns the settings for it."""
    certificate, key = str(folder / "certificate.pem"), str(folder / "key.pem")
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -addext subjectAltName=IP:127.0.0.1"
    cluster.run("openssl", *request.split(), "-out", certificate, "-keyout", key)
    os.environ.update(SSL_CERT_FILE=certificate, CURL_CA_BUNDLE=certificate)
    return {"ssl_cert_file": certificate, "ssl_key_file": key}


def curl(*arguments: str) -> None:
    subprocess.run(["curl", "--no-progress-meter", "--fail", *arguments], check=True, stdout=subprocess.DEVNULL)


class Side:
    """Three peers of one executable. Clients talk to the first, which uses TLS if it is given the settings."""

    def __init__(self, stack: ExitStack, side: str, port: int, embedded: bool, tls: dict[str, str]) -> None:
        def configure(config: dict[str, Any], peer: int) -> None:
            if peer == 0:
                config["api"]["restapi"].update(tls)
                config["api"]["gateway"] = {"http_listen_multiaddress": f"/ip4/127.0.0.1/tcp/{port + GATEWAY_PORT_OFFSET}", **tls}

        self.name, executable = side.split("=", 1)
        self.executable = fleet.PINFOLD = os.path.abspath(executable)
        self.peers = stack.enter_context(fleet.Fleet(3, embedded=embedded, change=configure, base=port))
        self.peers.settle(ask=1)
        self.pids = [self.peers.pid(peer) for peer in range(3)]
        scheme = "https" if tls else "http"
        self.api = self.peers.url().replace("http", scheme)
        self.gateway = f"{scheme}://127.0.0.1:{port + GATEWAY_PORT_OFFSET}"

    def add(self, file: Path) -> str:
        one_copy = ["--local", "--rmin", "1", "--rmax", "1", "--allocs", self.peers.id(0)]
        return str(cluster.run(self.executable, "-c", f"{self.peers.folder}/0", "add", "-Q", *one_copy, file)).strip()

    def fetch(self, cid: str) -> None:
        def is_pinned() -> bool:
            return bool(self.peers.get(1, f"/pins/{cid}?local=true")["peer_map"][self.peers.id(1)]["status"] == "pinned")

        self.peers.get(1, f"/pins/{cid}?replication=2&user-allocations={self.peers.id(0)},{self.peers.id(1)}", "POST")
        fleet.wait("the second copy", is_pinned, 600, 0.05)

    def wait_for_copies(self) -> None:
        def is_done() -> bool:
            return not cluster.run("curl", "--fail", f"{self.peers.url(1)}/pins?filter=pinning,queued").strip()

        fleet.wait("all copies", is_done, 600, 0.1)


def write_random(file: Path, mib: int) -> None:
    with file.open("wb") as out:
        for _ in range(mib):
            out.write(os.urandom(MIB))


def measure_limits(results: Results, file: Path, mib: int) -> None:
    with results.measure("limit: write and flush, MiB", "the disk", [os.getpid()], mib):
        with file.open("rb") as source, tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as copy:
            shutil.copyfileobj(source, copy, MIB)
            copy.flush()
            os.fsync(copy.fileno())
    with results.measure("limit: SHA-256, MiB", "one core", [os.getpid()], mib):
        block = bytes(MIB)
        for _ in range(mib):
            hashlib.sha256(block)


def measure_large(stack: ExitStack, results: Results, options: argparse.Namespace, folder: Path) -> None:
    file, mib, tls = folder / "large", options.mib, make_certificate(folder)
    sides = [Side(stack, side, fleet.BASE + 1_000 * i, True, tls) for i, side in enumerate(options.sides)]
    write_random(file, mib)
    measure_limits(results, file, mib)
    if not options.alone:
        kubos = ipfs.Kubos(str(folder / "kubo"), fleet.tools())
        stack.callback(kubos.stop)
        pids = [int(pid.read_text()) for pid in folder.glob("kubo/*.pid")]
        with results.measure("add, MiB", "Kubo", pids, mib):
            _, cid = kubos.ipfs(0, "add", "-Q", "--progress=false", file)
        with results.measure("fetch, MiB", "Kubo", pids, mib):
            kubos.ipfs(1, "pin", "add", "--progress=false", cid)
    for side in sides:
        with results.measure("add, MiB", side.name, side.pids, mib):
            cid = side.add(file)
        with results.measure("fetch, MiB", side.name, side.pids, mib):
            side.fetch(cid)
    write_random(file, mib)
    for side in sides:
        with results.measure("write to the drive, three copies, MiB", side.name, side.pids, mib):
            curl("--upload-file", str(file), f"{side.api}/dav/written")
            side.wait_for_copies()
        [cid] = re.findall(r'(?i)etag: "(\w+)"', cluster.run("curl", "--fail", "--head", f"{side.api}/dav/written"))
        # Both reads find the blocks in the page cache.
        curl(f"{side.api}/dav/written")
        for what, url in (("drive", f"{side.api}/dav/written"), ("gateway", f"{side.gateway}/ipfs/{cid}")):
            with results.measure(f"read from the {what}, MiB", side.name, side.pids, mib):
                curl(url)


def load(kind: str, url: str, clients: int, seconds: int) -> int:
    """How many pins or files were written."""
    line = cluster.run(f"{fleet.tools()}/load", kind, url, str(clients), str(seconds))
    if "errors map[]" not in line:
        raise SystemExit(f"some requests to {url} failed: {line}")
    return int(re.findall(r"ok (\d+)", line)[0])


def measure_small(stack: ExitStack, results: Results, options: argparse.Namespace, folder: Path) -> None:
    tls = make_certificate(folder)
    # Like ipfs-cluster's, the peers of the last row speak plain HTTP.
    rows = [("put", "files of 4 KiB", 16, tls), ("pin", "pins", 16, tls), ("pin", "pins", 64, {})]
    for kind, what, clients, settings in rows:
        for executable in options.sides:
            with ExitStack() as running:
                side = Side(running, executable, fleet.BASE, kind == "put", settings)
                with results.measure(f"{what}, {clients} clients", side.name, side.pids) as sample:
                    sample.amount = load(kind, side.api, clients, options.seconds)
    if not options.alone:
        reference = cluster.Reference(str(folder / "reference"), fleet.tools())
        stack.callback(reference.stop)
        with results.measure("pins, 64 clients", "ipfs-cluster", reference.pids()) as sample:
            sample.amount = load("pin", reference.url(), 64, options.seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=512)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--only", choices=["large", "small"])
    parser.add_argument("--alone", action="store_true")
    parser.add_argument("sides", nargs="+")
    options = parser.parse_args()
    os.environ["PINFOLD_PEERS_BIN"] = fleet.tools()
    results = Results([side.split("=")[0] for side in options.sides])
    for _ in range(options.rounds):
        for name, measure in (("large", measure_large), ("small", measure_small)):
            if options.only in (None, name):
                with tempfile.TemporaryDirectory(prefix="pinfold-transfer-") as folder, ExitStack() as stack:
                    measure(stack, results, options, Path(folder))
        options.sides.reverse()
    results.print()


if __name__ == "__main__":
    main()
