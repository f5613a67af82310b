#!/usr/bin/env python3
"""How soon the page shows a folder of 10,000 files, and one of 300 photos of 5 MB, in Chromium at 1280 by 900 pixels.

usage: benches/page.py
Needs chromedriver, Pillow and `cargo build --profile dist` done. Times count from the navigation, until every tile on the screen has
its picture.
"""
import contextlib, io, json, os, struct, subprocess, tempfile, urllib.request
from pathlib import Path
from typing import Any
from PIL import Image
from cluster import PINFOLD, Pinfold, run

DRIVER_PORT = 19591
SHOWN = """const done = arguments[0];
const isReady = (picture) => picture.naturalWidth || picture.getBoundingClientRect().top > innerHeight;
(function look() {
  if (!document.querySelector('#names li') || ![...document.images].every(isReady)) return requestAnimationFrame(look);
  const loaded = performance.getEntriesByType('resource').reduce((sum, one) => sum + one.transferSize, 0);
  done([performance.now(), [...document.images].filter((one) => one.naturalWidth).length, loaded]);
})()"""


def drive(path: str, body: dict, method: str = "POST") -> Any:
    request = urllib.request.Request(f"http://127.0.0.1:{DRIVER_PORT}/session{path}", json.dumps(body).encode(), method=method)
    return json.load(urllib.request.urlopen(request))["value"]


def photo() -> bytes:
    """A JPEG with an Exif thumbnail, padded to the size of a camera's."""
    out = io.BytesIO()
    Image.effect_noise((160, 120), 64).save(out, "JPEG")
    small = out.getvalue()
    # An empty first directory, then one with the thumbnail's offset and length.
    exif = b"Exif\0\0MM" + struct.pack(">HI HI H HHII HHII I", 42, 8, 0, 14, 2, 0x201, 4, 1, 44, 0x202, 4, 1, len(small), 0) + small
    return b"\xff\xd8\xff\xe1" + struct.pack(">H", len(exif) + 2) + exif + small[2:] + os.urandom(5_000_000)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="pinfold-bench-") as tmp, contextlib.ExitStack() as running:
        running.callback(subprocess.Popen(["chromedriver", f"--port={DRIVER_PORT}", "--silent"]).terminate)
        side = Pinfold(f"{tmp}/pinfold", "", embedded=True)
        running.callback(side.stop)
        flags = ["--headless", "--no-sandbox", "--disable-background-networking", "--disable-component-update", "--window-size=1280,900"]
        session = "/" + drive("", {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": flags}}}})["sessionId"]
        running.callback(drive, session, {}, "DELETE")
        for kind, count, content in (("txt", 10_000, lambda: os.urandom(100)), ("jpg", 300, photo)):
            os.mkdir(f"{tmp}/{kind}")
            for n in range(count):
                Path(f"{tmp}/{kind}/{n}.{kind}").write_bytes(content())
            run(PINFOLD, "--host", side.url(), "add", "-Q", "--wait", f"{tmp}/{kind}")
            for url in ("about:blank", f"{side.url()}/#/files/{kind}"):
                drive(f"{session}/url", {"url": url})
            took, pictures, loaded = drive(f"{session}/execute/async", {"script": SHOWN, "args": []})
            print(f"{count:,} .{kind} files: {took / 1e3:.2f} s, {pictures} thumbnails, {loaded / 1e6:.1f} MB loaded", flush=True)


if __name__ == "__main__":
    main()
