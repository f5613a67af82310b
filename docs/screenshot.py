#!/usr/bin/env python3
"""Makes the README's screenshot of the web page, from a peer with drawn photos.

usage: docs/screenshot.py [EXECUTABLE]
Needs chromedriver and Pillow. The executable is target/debug/pinfold by default.
"""

import base64
import colorsys
import contextlib
import json
import math
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

from PIL import Image, ImageDraw

DOCS = Path(__file__).resolve().parent
PLACES = ["beach", "cliffs", "dawn", "dunes", "fjord", "hills", "lake", "moor", "ridge", "sunset"]
WIDTH, HEIGHT = 640, 480
UNTIL_SHOWN = """const done = arguments[0];
(function look() {
  const isShown = document.images.length >= %d && [...document.images].every((picture) => picture.naturalWidth);
  isShown ? done() : requestAnimationFrame(look);
})()"""


def colour(hue: float, lightness: float) -> tuple[int, ...]:
    return tuple(round(255 * part) for part in colorsys.hls_to_rgb(hue % 1, lightness, 0.5))


def landscape(name: str) -> Image.Image:
    dice = random.Random(name)
    hue = dice.random()
    image = Image.new("RGB", (WIDTH, HEIGHT))
    draw = ImageDraw.Draw(image)
    for y in range(HEIGHT):
        draw.line([(0, y), (WIDTH, y)], colour(hue + 0.15 * y / HEIGHT, 0.7 + 0.25 * y / HEIGHT))
    sun = dice.randrange(120, WIDTH - 200)
    draw.ellipse([sun, 90, sun + 80, 170], "#fff8e0")
    for ridge in range(4):
        phase = dice.uniform(0, math.tau)
        period = dice.uniform(60, 140)
        crest = [(x, 230 + 60 * ridge + 35 * math.sin(phase + x / period)) for x in range(WIDTH + 1)]
        draw.polygon([*crest, (WIDTH, HEIGHT), (0, HEIGHT)], colour(hue + 0.05, 0.55 - 0.11 * ridge))
    return image


def start_peer(command: list[str], running: contextlib.ExitStack) -> str:
    """Returns the address of its page."""
    subprocess.run([*command, "init", "--randomports"], check=True, capture_output=True)
    settings = ["cluster.peername=attic", "cluster.mdns_interval=0s", "cluster.listen_multiaddress=/ip4/127.0.0.1/tcp/0"]
    settings.append("ipfs_connector.embedded.listen_multiaddress=/ip4/127.0.0.1/tcp/0")
    subprocess.run([*command, "config", "set", *settings], check=True, capture_output=True)
    peer = running.enter_context(subprocess.Popen([*command, "daemon"], stdout=subprocess.PIPE, text=True))
    running.callback(peer.terminate)
    for line in peer.stdout or ():
        if address := re.search(r"http://127\.0\.0\.1:\d+", line):
            return address[0]
    sys.exit("screenshot.py: the peer did not start; its log is above")


def drive(url: str, body: dict[str, Any] | None = None, method: str | None = None) -> Any:
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), method=method)
    return json.load(urllib.request.urlopen(request))["value"]


def start_browser(running: contextlib.ExitStack) -> str:
    """Returns the address of its WebDriver session."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    running.callback(subprocess.Popen(["chromedriver", f"--port={port}", "--silent"]).terminate)
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            break
        time.sleep(0.1)
    flags = ["--headless", "--disable-background-networking", "--disable-component-update", "--window-size=1100,860"]
    if os.geteuid() == 0:
        flags.append("--no-sandbox")
    sessions = f"http://127.0.0.1:{port}/session"
    session = drive(sessions, {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": flags}}}})["sessionId"]
    running.callback(drive, f"{sessions}/{session}", None, "DELETE")
    return f"{sessions}/{session}"


def main() -> None:
    executable = sys.argv[1] if len(sys.argv) > 1 else str(DOCS.parent / "target/debug/pinfold")
    with tempfile.TemporaryDirectory() as tmp, contextlib.ExitStack() as running:
        photos = Path(tmp, "holiday")
        photos.mkdir()
        for name in PLACES:
            landscape(name).save(photos / f"{name}.jpg", quality=90)
        command = [executable, "-c", f"{tmp}/peer"]
        page = start_peer(command, running)
        subprocess.run([*command, "add", "-Q", "--wait", photos], check=True, stdout=subprocess.DEVNULL)
        session = start_browser(running)
        drive(f"{session}/url", {"url": f"{page}/#/files/holiday"})
        drive(f"{session}/execute/async", {"script": UNTIL_SHOWN % len(PLACES), "args": []})
        (DOCS / "screenshot.png").write_bytes(base64.b64decode(drive(f"{session}/screenshot")))


if __name__ == "__main__":
    main()
