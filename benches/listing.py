#!/usr/bin/env python3
"""How soon the page shows a folder of 100,000 entries sorted by date, and what a first and a second visit load.

usage: benches/listing.py [--files 100000]
Needs chromedriver and Pillow. The yardstick is `ls -lt` of the same files. Bytes are those of the page and its parts.
"""
import argparse
import contextlib
import os
import random
import statistics
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

import fleet
from page import DRIVER_PORT, drive

RUNS = 5
FLAGS = ["--headless", "--no-sandbox", "--disable-background-networking", "--disable-component-update", "--window-size=1280,900"]
FIRST_SCREEN = """const done = arguments[0];
(function look() {
  const first = document.querySelector('#names .name');
  if (!first) return requestAnimationFrame(look);
  const isPart = ({ name, entryType }) => entryType === 'navigation' || /\\/assets\\/|icon|manifest/.test(name);
  const loaded = performance.getEntries().filter((one) => isPart(one) && one.transferSize);
  done([performance.now(), first.textContent, loaded.length, loaded.reduce((sum, one) => sum + one.transferSize, 0)]);
})()"""


def make_files(folder: Path, count: int) -> str:
    """Returns the name of the newest."""
    times = random.Random(0).sample(range(1_500_000_000, 1_700_000_000), count)
    folder.mkdir()
    for number, seconds in enumerate(times):
        path = folder / f"Scan {number:06}.pdf"
        path.write_text(str(number))
        os.utime(path, (seconds, seconds))
    return f"Scan {times.index(max(times)):06}.pdf"


def visit(session: str, url: str) -> tuple[float, str, int, int]:
    for address in ("about:blank", url):
        drive(f"{session}/url", {"url": address})
    took, first, requests, size = drive(f"{session}/execute/async", {"script": FIRST_SCREEN, "args": []})
    return took / 1e3, first, requests, size


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=100_000)
    count = parser.parse_args().files
    with tempfile.TemporaryDirectory(prefix="pinfold-bench-") as tmp, contextlib.ExitStack() as running:
        running.callback(subprocess.Popen(["chromedriver", f"--port={DRIVER_PORT}", "--silent"]).terminate)
        peers = running.enter_context(fleet.Fleet(1, embedded=True))
        folder = Path(tmp, "scans")
        newest = make_files(folder, count)
        add = [fleet.PINFOLD, "-c", f"{peers.folder}/0", "add", "-Q", "--wait", str(folder)]
        subprocess.run(add, check=True, stdout=subprocess.DEVNULL)
        began = time.monotonic()
        subprocess.run(["ls", "-lt", folder], check=True, stdout=subprocess.DEVNULL)
        yardstick = time.monotonic() - began

        session = "/" + drive("", {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": FLAGS}}}})["sessionId"]
        running.callback(drive, session, {}, "DELETE")
        url = f"{peers.url()}/#/files/scans"
        for label in ("first", "second"):
            _, _, requests, size = visit(session, url)
            print(f"{label} visit: {requests} requests, {size / 1e3:.1f} kB", flush=True)
        drive(f"{session}/execute/sync", {"script": "document.querySelector('#columns .date').click()", "args": []})
        visits = [visit(session, url) for _ in range(RUNS)]
        if any(first != newest for _, first, _, _ in visits):
            raise SystemExit(f"listing.py: {newest} is the newest file, but the page showed {visits}")
        took = statistics.median(seconds for seconds, _, _, _ in visits)
        ratio = f"{yardstick / took:.1f}x as fast as `ls -lt`"
        print(f"{count:,} entries by date: first screen after {took:.2f} s, {ratio}", flush=True)

        began = time.monotonic()
        with urllib.request.urlopen(f"{peers.url()}/files/scans?format=zip") as archive:
            print(f"their ZIP archive begins after {time.monotonic() - began:.2f} s")
            size = len(archive.read())
        print(f"and has arrived after {time.monotonic() - began:.2f} s, with {size / 1e6:.1f} MB")


if __name__ == "__main__":
    main()
