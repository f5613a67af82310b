#!/usr/bin/env python3
"""Files of 4 KiB on three nodes with three copies: pinfold over WebDAV against Garage over S3.

usage: benches/garage.py [--seconds 10] [--delays 0,15]
Needs `garage` 1.0 or newer on the PATH (conda-forge has it). slow_flush.c adds the delay, to one flush at a time as on a
card, so both programs must be linked dynamically. Everything listens on loopback only.
"""
import argparse
import concurrent.futures
import contextlib
import hashlib
import hmac
import http.client
import os
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import fleet
import flushes

CLIENTS = (1, 16)
RPC_PORT, S3_PORT = fleet.BASE + 700, fleet.BASE + 710
KEY_ID, KEY_SECRET = "GK" + secrets.token_hex(12), secrets.token_hex(32)

# A port, and the path under which it takes files.
Target = tuple[int, str]


def signed(port: int, path: str) -> dict[str, str]:
    """The headers of a PUT, with AWS Signature Version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {"host": f"127.0.0.1:{port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/garage/s3/aws4_request"
    request = "\n".join(["PUT", path, "", *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    key = f"AWS4{KEY_SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    credentials = f"Credential={KEY_ID}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {credentials}"}


def rate(target: Target, clients: int, seconds: float) -> float:
    port, folder = target

    def client(_: int) -> int:
        connection, stored = http.client.HTTPConnection("127.0.0.1", port, timeout=120), 0
        while time.monotonic() - began < seconds:
            path = f"{folder}/{time.time_ns()}-{secrets.token_hex(2)}"
            connection.request("PUT", path, os.urandom(4096), signed(port, path) if port == S3_PORT else {})
            answer = connection.getresponse()
            text = answer.read()
            if answer.status not in (200, 201):
                sys.exit(f"PUT {path} got {answer.status}: {text!r}")
            stored += 1
        return stored

    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        return sum(pool.map(client, range(clients))) / (time.monotonic() - began)


@contextlib.contextmanager
def pinfold(env: dict[str, str]) -> Iterator[Target]:
    with fleet.Fleet(3, embedded=True, change=flushes.quick, env=env) as peers:
        peers.settle()
        for command in (["mkdir", "bench"], ["copies", "bench", "3"]):
            subprocess.run([fleet.PINFOLD, "-c", f"{peers.folder}/0", *command], check=True, capture_output=True)
        yield peers.connection().port, "/dav/bench"


def garage_config(folder: Path, node: int, secret: str, fsync: bool) -> str:
    return f"""
metadata_dir = "{folder}/meta{node}"
data_dir = "{folder}/data{node}"
metadata_fsync = {str(fsync).lower()}
data_fsync = {str(fsync).lower()}
replication_factor = 3
rpc_bind_addr = "127.0.0.1:{RPC_PORT + node}"
rpc_public_addr = "127.0.0.1:{RPC_PORT + node}"
rpc_secret = "{secret}"
[s3_api]
s3_region = "garage"
api_bind_addr = "127.0.0.1:{S3_PORT + node}"
"""


@contextlib.contextmanager
def garage(env: dict[str, str], fsync: bool) -> Iterator[Target]:
    def run(node: int, *args: str) -> str:
        """Tries until the node is far enough to do it."""
        command, deadline = ["garage", "-c", f"{folder}/{node}.toml", *args], time.monotonic() + 60
        while (result := subprocess.run(command, text=True, capture_output=True, check=False)).returncode:
            if time.monotonic() > deadline:
                sys.exit(f"garage {args[0]} failed: {result.stderr}")
            time.sleep(0.2)
        return result.stdout.strip()

    with contextlib.ExitStack() as stack:
        folder, secret = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pinfold-garage-"))), secrets.token_hex(32)
        for node in range(3):
            config = folder / f"{node}.toml"
            config.write_text(garage_config(folder, node, secret, fsync))
            server = subprocess.Popen(["garage", "-c", config, "server"], env=os.environ | env | {"RUST_LOG": "off"})
            stack.callback(stack.enter_context(server).kill)
            address = run(node, "node", "id", "-q")
            for other in range(node):
                run(other, "node", "connect", address)
            run(0, "layout", "assign", "-z", f"zone{node}", "-c", "10G", address.split("@")[0])
        run(0, "layout", "apply", "--version", "1")
        run(0, "bucket", "create", "bench")
        run(0, "key", "import", "--yes", KEY_ID, KEY_SECRET)
        run(0, "bucket", "allow", "--write", "--key", KEY_ID, "bench")
        yield S3_PORT, "/bench"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--delays", default="0,15", help="milliseconds added to each flush")
    options = parser.parse_args()
    print("| added to a flush | clients | pinfold | Garage with fsync | ratio | Garage's default | ratio |\n" + "|---" * 7 + "|")
    with tempfile.TemporaryDirectory(prefix="pinfold-shim-") as folder:
        shim = flushes.shim(folder)
        for delay in map(int, options.delays.split(",")):
            env = {"LD_PRELOAD": shim, "SLOW_FLUSH_US": str(delay * 1000), "SLOW_FLUSH_SERIAL": "1"} if delay else {}
            sides = []
            for side in (pinfold(env), garage(env, fsync=True), garage(env, fsync=False)):
                os.sync()
                with side as target:
                    sides.append([rate(target, clients, options.seconds) for clients in CLIENTS])
            for clients, ours, *others in zip(CLIENTS, *sides, strict=True):
                compared = " | ".join(f"{theirs:,.1f} | {ours / theirs:.2f}x" for theirs in others)
                print(f"| {delay} ms | {clients} | {ours:,.1f} | {compared} |", flush=True)


if __name__ == "__main__":
    main()
