#!/usr/bin/env python3
"""The table of docs/design/benchmarks.md: pinfold beside real Kubo and ipfs-cluster, in one run of less than ten minutes.

usage: benches/all.py [--mib 1024] [--files 10000] [--pins 100000] [--seconds 5]
Measures the executable that $PINFOLD names; what ships is made by `cross/build x86_64`. Both sides run on loopback, one
after the other, on the same cores as what drives them. Processor time is user and system time of all peers, and of the
command line where there is one. ipfs-cluster has no way to take many pins in one request: it gets a fifth of them, one by
one, for its listings. A ratio above 1 is in pinfold's favour.
"""
import argparse, os, re, resource, shutil, subprocess, tempfile, time
import cluster, fleet, ipfs, pins

# Seconds for which peers are left alone.
IDLE = 30


class Table:
    """Rows as they are measured: pinfold, the reference, and how many times better pinfold is."""

    def __init__(self):
        self.rows = []

    def add(self, what, ours, theirs, unit, less_is_better=False):
        """Without a reference `theirs` is None."""
        ratio = "–" if theirs is None else f"{(theirs / ours if less_is_better else ours / theirs):.1f}x"
        show = lambda value: "–" if value is None else f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f} {unit}"
        self.rows.append(f"| {what} | {show(ours)} | {show(theirs)} | {ratio} |")
        print(self.rows[-1], flush=True)


def spent(pids):
    """Processor seconds of these processes until now."""
    return sum(fleet.processor(pid) for pid in pids)


def command_time():
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def kubo_pids(folder):
    return [int(open(os.path.join(folder, f"{i}.pid")).read()) for i in range(2)]


def disk_speed(file: str, copy: str) -> float:
    """MiB a second at which the disk takes a copy of this file, flush included."""
    os.sync()
    began = time.monotonic()
    with open(file, "rb") as source, open(copy, "wb") as target:
        shutil.copyfileobj(source, target, 1 << 20)
        target.flush()
        os.fsync(target.fileno())
    took = time.monotonic() - began
    os.remove(copy)
    return os.path.getsize(file) / took / (1 << 20)


def content(table, a, tmp, bins):
    """A large file and many small ones, added and fetched by a neighbour."""
    data = os.path.join(tmp, "data")
    os.mkdir(data)
    big, small = ipfs.content(data, a.mib, a.files)
    disk, found = disk_speed(big, os.path.join(data, "copy")), {}

    def timed(name, pids, work):
        before = spent(pids) + command_time()
        took, result = work()
        found.setdefault(name, []).append((took, spent(pids) + command_time() - before))
        return result

    side = cluster.Pinfold(os.path.join(tmp, "content"), bins, embedded=True)
    try:
        time.sleep(3)
        folder = os.path.join(tmp, "content", "0")
        me = ipfs.json.load(open(os.path.join(folder, "identity.json")))["id"]
        flags = ["--local", "--rmin", "1", "--rmax", "1", "--allocs", me, "-Q"]
        for kind in ([big], ["-r", small]):
            cid = timed("pinfold", side.pids(), lambda: ipfs.timed(cluster.PINFOLD, "-c", folder, "add", *flags, *kind))
            timed("pinfold", side.pids(), lambda: (ipfs.fetch(side, cid), None))
    finally:
        side.stop()
    kubos = ipfs.Kubos(os.path.join(tmp, "kubos"), bins)
    try:
        pids = kubo_pids(kubos.folder)
        for kind in ([big], ["-r", small]):
            cid = timed("kubo", pids, lambda: kubos.ipfs(0, "add", "-Q", "--progress=false", *kind))
            timed("kubo", pids, lambda: kubos.ipfs(1, "pin", "add", "--progress=false", cid))
    finally:
        kubos.stop()
        shutil.rmtree(data)
    names = [f"add {a.mib} MiB", f"fetch {a.mib} MiB from another peer", f"add {a.files:,} files of 4 KiB", "fetch them from another peer"]
    units = [(a.mib, "MiB/s")] * 2 + [(a.files, "files/s")] * 2
    table.add(f"the disk: write and flush {a.mib} MiB", disk, None, "MiB/s")
    for name, (amount, unit), ours, theirs in zip(names, units, found["pinfold"], found["kubo"]):
        table.add(name, amount / ours[0], amount / theirs[0], unit)
    for name, ours, theirs in list(zip(names, found["pinfold"], found["kubo"]))[:2]:
        table.add(f"CPU time: {name}", ours[1], theirs[1], "s", less_is_better=True)


def idle_share(pids: list[int]) -> float:
    """Per cent of a core that each of these peers uses when it is left alone."""
    time.sleep(10)
    before = spent(pids)
    time.sleep(IDLE)
    return (spent(pids) - before) / len(pids) / IDLE * 100


def idle_by_default(kind: type[cluster.Pinfold | cluster.Reference], folder: str, bins: str) -> float:
    """The same for peers that send their metrics at the default interval, where the other rows have 2 s."""
    os.environ["CLUSTER_MONITORPINGINTERVAL"] = "15s"
    side = kind(folder, bins)
    del os.environ["CLUSTER_MONITORPINGINTERVAL"]
    try:
        return idle_share(side.pids())
    finally:
        side.stop()


def commits(side, a, bins):
    """What one side does with its pins: rates, processor time, and what it costs to be there."""
    pids, found = side.pids(), {}
    try:
        found["idle"] = idle_share(pids)
        found["memory"] = cluster.memory(pids[0])[0]
        for clients in (1, 16, 64):
            before = spent(pids)
            line = cluster.load(bins, side.url(), clients, a.seconds)
            done = int(re.search(r"ok (\d+)", line).group(1))
            found[clients] = (cluster.rate_of(line), (spent(pids) - before) / done * 1e6)
    finally:
        side.stop()
    return found


def listings(url, host):
    """Rows in a second of a list of pins, and of a global status through the command line."""
    rows, rate = pins.listing(url)
    took, _ = pins.status([fleet.PINFOLD], host)
    return rate, rows / took


def many(table, a, tmp, bins):
    """A list of pins in one request, and what is read of it."""
    with fleet.Fleet(3) as f:
        f.settle()
        path = os.path.join(f.folder, "list")
        pins.prepare(path, 0, a.pins)
        took, _ = pins.import_file(f, path)
        table.add(f"import of {a.pins:,} pins in one request", a.pins / took, None, "pins/s")
        pins.settled(f)
        ours = listings(f.url(), f"/ip4/127.0.0.1/tcp/{f.base + 200}")
    reference = cluster.Reference(os.path.join(tmp, "many"), bins)
    try:
        subprocess.run([f"{bins}/load", "pinn", reference.url(), "64", str(a.pins // 5)], check=True, capture_output=True)
        theirs = listings(reference.url(), "/ip4/127.0.0.1/tcp/19090")
    finally:
        reference.stop()
    table.add("listing all pins", ours[0], theirs[0], "rows/s")
    table.add("global status from the command line", ours[1], theirs[1], "rows/s")


def main():
    a = argparse.ArgumentParser()
    a.add_argument("--mib", type=int, default=1024)
    a.add_argument("--files", type=int, default=10_000)
    a.add_argument("--pins", type=int, default=100_000)
    a.add_argument("--seconds", type=int, default=5)
    a = a.parse_args()
    began, tmp, bins, table = time.monotonic(), tempfile.mkdtemp(prefix="pinfold-all-"), fleet.tools(), Table()
    try:
        content(table, a, tmp, bins)
        ours = commits(cluster.Pinfold(os.path.join(tmp, "ours"), bins), a, bins)
        theirs = commits(cluster.Reference(os.path.join(tmp, "theirs"), bins), a, bins)
        for clients in (1, 16, 64):
            table.add(f"single pins, clients: {clients}", ours[clients][0], theirs[clients][0], "pins/s")
        for clients in (1, 64):
            name = f"CPU time per pin on three peers, clients: {clients}"
            table.add(name, ours[clients][1], theirs[clients][1], "µs", less_is_better=True)
        resting = [idle_by_default(kind, os.path.join(tmp, kind.__name__), bins) for kind in (cluster.Pinfold, cluster.Reference)]
        table.add("idle peer, one of three: CPU", *resting, "% of a core", less_is_better=True)
        table.add("the same with metrics every 2 s", ours["idle"], theirs["idle"], "% of a core", less_is_better=True)
        table.add("idle peer, one of three: memory (RSS)", ours["memory"], theirs["memory"], "MB", less_is_better=True)
        many(table, a, tmp, bins)
    finally:
        shutil.rmtree(tmp, ignore_errors=True)
    version = subprocess.run([fleet.PINFOLD, "--version"], capture_output=True, text=True).stdout.strip()
    size = os.path.getsize(fleet.PINFOLD)
    print(f"\n{version}, {size:,} bytes, {os.cpu_count()} cores, {time.strftime('%Y-%m-%d')}, {time.monotonic() - began:.0f} s\n")
    print("| what | pinfold | Kubo, ipfs-cluster | ratio |\n|---|---|---|---|\n" + "\n".join(table.rows))


if __name__ == "__main__":
    main()
