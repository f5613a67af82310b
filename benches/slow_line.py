"""A second network namespace behind a slow line. The delay is added here, because not every kernel has netem."""
import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections import deque
from pathlib import Path

TUNSETIFF = 0x400454CA
TUN_WITHOUT_HEADER = 0x1001


def open_tun(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TUN_WITHOUT_HEADER))
    return device


class SlowLine:
    """Connects this namespace, 10.9.0.1, with a new one, 10.9.0.2."""

    def __init__(self, rate: str, round_trip: float) -> None:
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        self.holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout
        self.holder.stdout.readline()
        self.far = ["nsenter", "--net", "--target", str(self.holder.pid)]
        self.is_cut = multiprocessing.Event()
        ends = open_tun("near"), open_tun("far")
        subprocess.run(["ip", "link", "set", "far", "netns", str(self.holder.pid)], check=True)
        for host, (name, prefix) in enumerate([("near", []), ("far", self.far)], 1):
            script = f"""ip link set lo up; ip address add 10.9.0.{host}/24 dev {name}; ip link set {name} up
                tc qdisc add dev {name} root tbf rate {rate} burst 16kb latency 200ms"""
            subprocess.run([*prefix, "sh", "-ec", script], check=True)
        multiprocessing.get_context("fork").Process(target=self.relay, args=(ends, round_trip / 2), daemon=True).start()

    def relay(self, ends: tuple[int, int], delay: float) -> None:
        queue: deque[tuple[float, int, bytes]] = deque()
        while True:
            wait = max(0, queue[0][0] - time.monotonic()) if queue else None
            for end in select.select(ends, [], [], wait)[0]:
                packet = os.read(end, 2048)
                if not self.is_cut.is_set():
                    queue.append((time.monotonic() + delay, ends[end == ends[0]], packet))
            while queue and queue[0][0] <= time.monotonic():
                os.write(*queue.popleft()[1:])

    def change_far_address(self) -> None:
        subprocess.run([*self.far, "sh", "-ec", "ip -4 address flush dev far; ip address add 10.9.0.3/24 dev far"], check=True)

    def bytes(self) -> int:
        """In both directions, with IP and TCP headers."""
        counters = Path("/proc/net/dev").read_text().split("near:")[1].split()
        return int(counters[0]) + int(counters[8])
