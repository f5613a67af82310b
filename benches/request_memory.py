#!/usr/bin/env python3
"""Peak anonymous memory of a peer under crowds of slow clients, and whether it still votes and answers.

usage: benches/request_memory.py [--files 100000] [--seconds 15] [--cap 512] [--only WORD] [PROGRAM...]
Each program serves the same data, as one of two voters, so a write succeeds only with its vote. Name the oldest first: it
creates the data. The cap is RLIMIT_DATA in MiB, which also counts stacks and pages that were never touched.
"""
import argparse
import contextlib
import functools
import http.client
import os
import re
import resource
import socket
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

import fleet

FILM = 16 << 20
SMALL_REQUEST_SECONDS = 30
UPLOADED_FILES = 20_000
CONTENT_LOCK = threading.Lock()


def ask(peers: fleet.Fleet, request: str, body: bytes = b"", timeout: float = 900) -> None:
    method, path = request.split()
    with contextlib.closing(peers.connection()) as connection:
        connection.timeout = timeout
        connection.request(method, path, body)
        response = connection.getresponse()
        text = response.read()
        if response.status >= 300:
            raise OSError(f"{request}: {response.status} {text[:200]!r}")


def fill(peers: fleet.Fleet, files: int) -> dict[str, list[str]]:
    """Stores the content, and returns the requests of each crowd."""
    folder = Path(peers.folder, "scans")
    folder.mkdir()
    for number in range(files):
        (folder / f"Scan {number:06}.pdf").write_text("a scan")
    add = [fleet.PINFOLD, "-c", f"{peers.folder}/0", "add", "-Q", "--wait"]
    root = subprocess.check_output([*add, str(folder)], text=True).strip()
    ask(peers, "MKCOL /dav/films")
    ask(peers, "PUT /dav/films/film", os.urandom(FILM))
    ask(peers, "PUT /dav/note", b"a note")
    elsewhere = ["--rmin", "1", "--rmax", "1", "--allocations", peers.id(1)]
    for name, options in {"coarse": ["--chunker", "size-1048576"], "remote": elsewhere}.items():
        Path(peers.folder, name).write_bytes(os.urandom(FILM))
        subprocess.run([*add, *options, f"{peers.folder}/{name}"], check=True, stdout=subprocess.DEVNULL)
    shared = ("films", "scans", "coarse", "remote")
    films, scans, coarse, remote = (peers.get(0, f"/links?file={name}&follow=true", "POST")["path"] for name in shared)
    archives = [f"GET {films}?format=zip", f"GET {films}?format=tar"]
    visits = [*archives, f"GET {films}/film", f"GET {scans}", f"GET {scans}?format=zip"]
    sort, upload = "GET /files/scans?sort=date", "PUT /dav/upload-NUMBER"
    uses = [sort, upload, "PROPFIND /dav/scans", "GET /files/scans?format=tar", "GET /dav/films/film"]
    new_folder = "POST /add?tree=true&stream-channels=false&name=folder-NUMBER"
    others = [f"GET {coarse}", f"GET {remote}", f"GET /ipfs/{root}?format=car", "POST /uploads", new_folder]
    return {
        "50 visitors of archives": archives * 25,
        "30 uploads": [upload] * 30,
        "24 sorts": [sort] * 24,
        "500 visitors": visits * 100,
        "500 users and visitors": (visits + uses) * 50,
        "200 visitors, blocks of 1 MiB": [f"GET {coarse}"] * 200,
        "200 visitors, blocks of the other board": [f"GET {remote}"] * 200,
        "30 uploads of folders": [new_folder] * 30,
        "495 of all kinds": (visits + uses + others) * 33,
    }


@functools.cache
def content_of(method: str, route: str) -> tuple[str, bytes]:
    """The further headers of a request, and its body."""
    if route == "/add":
        part = '--b\r\nContent-Disposition: form-data; name="file"; filename="scans/{:0100}"\r\n\r\na scan\r\n'
        form = "".join(part.format(number) for number in range(UPLOADED_FILES)) + "--b--\r\n"
        return "Content-Type: multipart/form-data; boundary=b\r\n", form.encode()
    if route == "/uploads":
        return f"Upload-Length: {2 * FILM}\r\n", b""
    if method == "PATCH":
        return "Upload-Offset: 0\r\nContent-Type: application/offset+octet-stream\r\n", os.urandom(FILM)
    return "Depth: 1\r\n", os.urandom(FILM) if method == "PUT" else b""


def slow_client(connection: socket.socket, request: str, statuses: list[str]) -> None:
    """Reads no more of the answer than its head. A resumable upload stops halfway."""
    method, path = request.split()
    with CONTENT_LOCK:
        headers, body = content_of(method, path.partition("?")[0] if method == "POST" else "")
    with contextlib.suppress(OSError):
        connection.sendall(f"{request} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {len(body)}\r\n\r\n".encode())
        connection.sendall(body)
        head = connection.recv(1024).decode("latin-1")
        if upload := re.search(r"Location: (uploads/\w+)", head):
            slow_client(connection, f"PATCH /{upload[1]}", statuses)
        else:
            statuses.append(head[9:12] or "closed")


def small_requests(peers: fleet.Fleet, seconds: float, results: list[str]) -> None:
    slowest, end = [0.0, 0.0], time.monotonic() + seconds
    try:
        while time.monotonic() < end:
            for kind, (request, body) in enumerate([("GET /dav/note", b""), ("PUT /dav/note", os.urandom(16))]):
                began = time.monotonic()
                ask(peers, request, body, SMALL_REQUEST_SECONDS)
                slowest[kind] = max(slowest[kind], time.monotonic() - began)
            time.sleep(0.2)
        results.append(f"slowest read {slowest[0]:.1f} s, write {slowest[1]:.1f} s")
    except (OSError, http.client.HTTPException) as error:
        results.append(f"a small request failed: {error}")


def measure(peers: fleet.Fleet, requests: list[str], seconds: float) -> str:
    statuses: list[str] = []
    results: list[str] = []
    peak = 0.0
    with contextlib.ExitStack() as connections, contextlib.suppress(OSError, KeyError):
        for number, request in enumerate(requests):
            connection = connections.enter_context(socket.socket())
            # Small segments keep the kernel from buffering megabytes, so the peer meets the slow client at once.
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
            connection.connect(("127.0.0.1", peers.connection().port))
            work = (connection, request.replace("NUMBER", str(number)), statuses)
            threading.Thread(target=slow_client, args=work, daemon=True).start()
        probe = threading.Thread(target=small_requests, args=(peers, seconds, results))
        probe.start()
        while probe.is_alive():
            peak = max(peak, fleet.memory(peers.pid(0))[1])
            time.sleep(0.02)
        answers = Counter(statuses) + Counter(unanswered=len(requests) - len(statuses))
        return f"{peak:.0f} MiB; {results[0]}; {dict(answers)}"
    return f"the peer died after {peak:.0f} MiB"


def without_gateway(config: dict[str, Any], _: int) -> None:
    config["api"].pop("gateway", None)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--seconds", type=float, default=15)
    parser.add_argument("--cap", type=int, default=512)
    parser.add_argument("--only", default="")
    parser.add_argument("programs", nargs="*", default=[fleet.PINFOLD])
    args = parser.parse_args()
    fleet.PINFOLD = args.programs[0]
    with fleet.Fleet(2, embedded=True, change=without_gateway) as peers:
        peers.settle()
        crowds = {name: requests for name, requests in fill(peers, args.files).items() if args.only in name}
        for program in args.programs:
            print(program, flush=True)
            fleet.PINFOLD = program
            for name, requests in crowds.items():
                peers.kill(0)
                peers.start(0)
                peers.settle()
                resource.prlimit(peers.pid(0), resource.RLIMIT_DATA, (args.cap << 20,) * 2)
                resource.prlimit(peers.pid(0), resource.RLIMIT_CORE, (0, 0))
                print(f"  {name}: {measure(peers, requests, args.seconds)}", flush=True)


if __name__ == "__main__":
    main()
