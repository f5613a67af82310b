#!/usr/bin/env python3
"""The file tree of three pinfold peers beside Kubo's MFS and `rclone serve webdav`, in one run.

usage: benches/files.py [--files 10000] [--mib 1024] [--entries 1000000] [--patience 60]
Needs curl, rclone and `cargo build --profile dist` done. curl is the client everywhere. Kubo gets slower with every file, so it is
stopped after the tenth of the files in which its patience ends, which flatters it.
"""
import argparse, contextlib, os, signal, statistics, subprocess, tempfile, time, urllib.request
from typing import Callable
from cluster import PEERS, PINFOLD, ROOT, Pinfold, memory, run
from ipfs import Kubos

DRIVE, PROXY, GATEWAY = "http://127.0.0.1:19290/dav", "http://127.0.0.1:19390", "http://127.0.0.1:19490"
KUBO, RCLONE = "http://127.0.0.1:17301", "http://127.0.0.1:19590"

# The lines of a curl configuration that send a local file to a path.
Sender = Callable[[str, str], str]


def doors(i: int, config: dict) -> None:
    config["api"]["ipfsproxy"] = {"listen_multiaddress": f"/ip4/127.0.0.1/tcp/{19390 + i}"}
    config["api"]["gateway"] = {"http_listen_multiaddress": f"/ip4/127.0.0.1/tcp/{19490 + i}"}


def curl(*args: str, config: str = "") -> float:
    began = time.monotonic()
    subprocess.run(["curl", "--no-progress-meter", "--fail", "--fail-early", *args], input=config, text=True, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


def dav(base: str) -> Sender:
    return lambda file, path: f'url = "{base}/{path}"\nupload-file = "{file}"\n'


def mfs(base: str) -> Sender:
    return lambda file, path: f'url = "{base}/api/v0/files/write?arg=/{path}&create=true&parents=true"\nform = "file=@{file}"\n'


def small_files(send: Sender, folder: str, clients: int, options: argparse.Namespace) -> list[float]:
    """Files a second, for each tenth of them."""
    rates, count, until = [], options.files // 10, time.monotonic() + options.patience
    with tempfile.TemporaryDirectory(dir="/dev/shm") as local:
        while len(rates) < 10 and time.monotonic() < until:
            for n in range(count):
                with open(f"{local}/{n}", "wb") as file:
                    file.write(os.urandom(4096))
            requests = (send(f"{local}/{n}", f"{folder}/{len(rates)}-{n}") + 'fail\nheader = "Expect:"\n' for n in range(count))
            rates.append(count / curl("--parallel", "--parallel-max", str(clients), "--config", "-", config="next\n".join(requests)))
    return rates


def compare_small(options: argparse.Namespace) -> None:
    for clients in (1, 16):
        for base in (DRIVE, RCLONE):
            curl("-X", "MKCOL", f"{base}/dav{clients}")
        for what, folder, senders in (("WebDAV", "dav", (dav(DRIVE), dav(RCLONE))), ("`files write`", "mfs", (mfs(PROXY), mfs(KUBO)))):
            ours, theirs = (small_files(send, f"{folder}{clients}", clients, options) for send in senders)
            a, b = statistics.harmonic_mean(ours), statistics.harmonic_mean(theirs)
            print(f"| {what}, clients: {clients} | {a:,.0f} files/s (first tenth {ours[0]:,.0f}, last {ours[-1]:,.0f}) "
                  f"| {b:,.0f} files/s (of {len(theirs) * options.files // 10:,}) | {a / b:.2f}x |", flush=True)
    ours, theirs = (curl("-X", "PROPFIND", "-H", "Depth: 1", f"{base}/dav1/") for base in (DRIVE, RCLONE))
    print(f"| `PROPFIND` of that folder | {ours:.2f} s | {theirs:.2f} s | {theirs / ours:.1f}x |", flush=True)


def compare_large(side: Pinfold, file: str, mib: int) -> None:
    def fresh() -> str:
        run("dd", "if=/dev/urandom", f"of={file}", "bs=1M", f"count={mib}", "conv=fsync")
        return file

    written, added = curl("-T", fresh(), f"{DRIVE}/large"), curl("-F", f"file=@{fresh()}", f"{side.url()}/add")
    cid = urllib.request.urlopen(urllib.request.Request(f"{DRIVE}/large", method="HEAD")).headers["ETag"].strip('"')
    read, served = (min(curl(url) for _ in range(3)) for url in (f"{DRIVE}/large", f"{GATEWAY}/ipfs/{cid}"))
    for what, ours, theirs in (("written, and by `POST /add`", written, added), ("read, and from the gateway", read, served)):
        print(f"| {mib} MiB over WebDAV: {what} | {mib / ours:.0f} MiB/s | {mib / theirs:.0f} MiB/s | {theirs / ours:.2f}x |", flush=True)


def grow(side: Pinfold, options: argparse.Namespace) -> None:
    def restarted(how: signal.Signals) -> str:
        ready = side.restart(2, how)
        time.sleep(5)
        return f"ready in {ready:.2f} s, {memory(side.pids()[2])[1]:.1f} MB anonymous"

    print(f"restart before: {restarted(signal.SIGTERM)}")
    took = sum(curl("-X", "COPY", "-H", f"Destination: /dav/copy{n}", f"{DRIVE}/dav1") for n in range(options.entries // options.files))
    print(f"{options.entries:,} entries copied in {took:.0f} s; restart: {restarted(signal.SIGTERM)}; after kill -9: {restarted(signal.SIGKILL)}")
    moved, searched = curl("-X", "MOVE", "-H", "Destination: /dav/copy1/in", f"{DRIVE}/copy0"), curl(f"{side.url()}/files?search=nothing")
    print(f"moving a folder: {moved:.3f} s; searching everything: {searched:.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser()
    for name, default in (("files", 10_000), ("mib", 1024), ("entries", 1_000_000), ("patience", 60)):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    bins = run("bash", f"{PEERS}/install.sh", os.path.join(ROOT, "target", "peers")).strip()
    print(f"executable: {os.path.getsize(PINFOLD) / 1e6:.2f} MB")
    with tempfile.TemporaryDirectory(prefix="pinfold-bench-") as tmp, contextlib.ExitStack() as running:
        os.mkdir(f"{tmp}/rclone")
        serve = ["rclone", "serve", "webdav", "--quiet", "--config", "", "--addr", RCLONE.removeprefix("http://"), f"{tmp}/rclone"]
        running.callback(subprocess.Popen(serve).terminate)
        side = Pinfold(f"{tmp}/pinfold", bins, embedded=True, change=doors)
        running.callback(side.stop)
        running.callback(Kubos(f"{tmp}/kubo", bins).stop)
        compare_small(options)
        if options.mib:
            compare_large(side, f"{tmp}/large", options.mib)
        if options.entries:
            grow(side, options)


if __name__ == "__main__":
    main()
