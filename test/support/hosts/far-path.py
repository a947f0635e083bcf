"""Delays real TCP, including its handshake, without the kernel's netem. Run it in a private network namespace.

A packet to 10.77.0.2 returns to this host after half of the given round trip, with its addresses swapped.
Packets to the other addresses of 10.77.0.0/24 are lost. The program ends with its standard input.
"""

import collections
import fcntl
import os
import select
import struct
import subprocess
import sys
import time

TUNSETIFF = 0x400454CA
TUN_WITHOUT_HEADER = 0x1001
FAR_ADDRESS = bytes([10, 77, 0, 2])

delay_seconds = int(sys.argv[1]) / 2000
device = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", b"far", TUN_WITHOUT_HEADER))
subprocess.run("ip addr add 10.77.0.1/24 dev far && ip link set far up", shell=True, check=True)
print("up", flush=True)

delayed = collections.deque()
while True:
    timeout = max(0, delayed[0][0] - time.monotonic()) if delayed else None
    readable = select.select([sys.stdin, device], [], [], timeout)[0]
    if sys.stdin in readable:
        break

    packet = os.read(device, 2048) if readable else b""
    source, destination = packet[12:16], packet[16:20]
    if destination == FAR_ADDRESS:
        delayed.append((time.monotonic() + delay_seconds, packet[:12] + destination + source + packet[20:]))

    while delayed and delayed[0][0] <= time.monotonic():
        os.write(device, delayed.popleft()[1])
