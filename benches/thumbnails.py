#!/usr/bin/env python3
"""What a thumbnail costs beside vipsthumbnail, and how soon the page shows a folder of 10,000 photos.

usage: benches/thumbnails.py [--photos 10000]
Needs vipsthumbnail (libvips-tools), GNU time, chromedriver and Pillow. The photos are synthetic, with a camera's file size.
Those in the folder differ only in their last bytes, so that each has its own CID but all fit on the disk.
"""
import argparse
import contextlib
import os
import shutil
import statistics
import subprocess
import tempfile
import urllib.request
from pathlib import Path

from cluster import PINFOLD, Pinfold
from listing import FLAGS
from page import DRIVER_PORT, SHOWN, drive
from PIL import Image, ImageChops

RUNS = 7
# More than a screen shows. The others are copies, which the page must list but never decodes.
DISTINCT_PHOTOS = 100


def make_photo(path: Path, width: int, height: int) -> None:
    shapes = [Image.effect_noise((width // 48, height // 48), 60).resize((width, height)) for _ in "RGB"]
    grain = Image.effect_noise((width, height), 7).convert("RGB")
    ImageChops.add(Image.merge("RGB", shapes), grain, offset=-128).save(path, quality=92)


def cost(command: list[str], photo: Path) -> tuple[float, float]:
    """CPU seconds and peak resident MB of a command that writes a JPEG to standard output."""
    with photo.open("rb") as content:
        done = subprocess.run(["time", "-f", "%U %S %M", *command], stdin=content, capture_output=True, check=True)
    assert b"\xff\xd8\xff" in done.stdout[:16]
    user, system, kibibytes = map(float, done.stderr.split()[-3:])
    return user + system, kibibytes * 1024 / 1e6


def compare(photo: Path) -> None:
    size, output = photo.stat().st_size, photo.with_suffix(".out.jpg")
    output.symlink_to("/dev/stdout")
    ours = [PINFOLD, "--make-thumbnail", "decode", str(size)]
    theirs = ["vipsthumbnail", str(photo), "--size", "x400", "-o", f"{output}[Q=80]"]
    runs = [cost(ours, photo) + cost(theirs, photo) for _ in range(RUNS)]
    seconds, memory, their_seconds, their_memory = map(statistics.median, zip(*runs, strict=True))
    name = f"{photo.stem} megapixels, {size / 1e6:.1f} MB"
    print(f"| {name}: CPU time | {seconds:.2f} s | {their_seconds:.2f} s | {their_seconds / seconds:.1f}x |")
    print(f"| {name}: peak memory | {memory:.0f} MB | {their_memory:.0f} MB | {their_memory / memory:.1f}x |", flush=True)


def fill_folder(url: str, photo: bytes, count: int) -> None:
    def dav(method: str, name: str, body: bytes | None = None, **headers: str) -> None:
        urllib.request.urlopen(urllib.request.Request(f"{url}/dav/{name}", body, headers, method=method)).close()

    dav("MKCOL", "photos")
    # Without an extension an upload gets no thumbnail, so the copies are like an existing library.
    for number in range(DISTINCT_PHOTOS):
        dav("PUT", f"original{number}", photo + os.urandom(8))
    for number in range(count):
        dav("COPY", f"original{number % DISTINCT_PHOTOS}", Destination=f"{url}/dav/photos/IMG_{number}.jpg")


def first_screen(url: str) -> tuple[float, int]:
    """Seconds until every tile on the screen has its picture, and their number. The browser's own cache is empty."""
    session = "/" + drive("", {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": FLAGS}}}})["sessionId"]
    try:
        drive(f"{session}/url", {"url": f"{url}/#/files/photos"})
        milliseconds, pictures, _ = drive(f"{session}/execute/async", {"script": SHOWN, "args": []})
        return milliseconds / 1e3, pictures
    finally:
        drive(session, {}, "DELETE")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--photos", type=int, default=10_000)
    count = parser.parse_args().photos
    print("| what | pinfold | vipsthumbnail | ratio |\n|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="pinfold-bench-") as folder, contextlib.ExitStack() as running:
        for name, width, height in (("12.jpg", 4032, 3024), ("48.jpg", 8064, 6048)):
            make_photo(Path(folder, name), width, height)
            compare(Path(folder, name))
        running.callback(subprocess.Popen(["chromedriver", f"--port={DRIVER_PORT}", "--silent"]).terminate)
        peers = Pinfold(f"{folder}/peers", "", embedded=True)
        running.callback(peers.stop)
        fill_folder(peers.url(), Path(folder, "12.jpg").read_bytes(), count)
        runs = []
        for _ in range(3):
            for cache in Path(folder).glob("peers/*/thumbnails"):
                shutil.rmtree(cache)
            runs.append((first_screen(peers.url()), first_screen(peers.url())))
        for name, results in zip(("cold", "cached"), zip(*runs, strict=True), strict=True):
            seconds, pictures = sorted(results)[1]
            print(f"| first screen of {count:,} photos, {name} ({pictures} loaded) | {seconds:.1f} s | – | – |")


if __name__ == "__main__":
    main()
