"""A wide-area network for who has no root: each region is an address of the loopback, and a thread of this process holds datagrams back.

Good for low loads, to a millisecond or so. It carries no TCP, and so no etcd.
"""

import heapq
import itertools
import select
import socket
import threading
import time

import wan


class Loopback(wan.Wan):
    def __init__(self, matrix, regions):
        self.name, self.regions = "loopback", regions
        self.matrix = {a: {b: matrix[a][b] for b in regions} for a in regions}
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.carry)

    def __enter__(self):
        self.fronts = {bound(self.advertised(region), wan.MESH_PORT): region for region in self.regions}
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.thread.join()

    def address(self, region):
        return f"127.77.{self.regions.index(region) + 1}.1"

    local = address

    def advertised(self, region):
        return f"127.77.{self.regions.index(region) + 1}.2"

    def command(self, region, command):
        """What the command takes for its own machine is the address of the region."""
        command = ["env", f"ENTANGLE_ENDPOINT=http://127.0.0.1:{wan.S3_PORT}", *command]
        return [str(word).replace("127.0.0.1:", f"{self.local(region)}:") for word in command]

    def check(self):
        """Round trips as they are to be: nothing is measured here."""
        return {(a, b): self.matrix[a][b] for a in self.regions for b in self.regions}

    def inside(self, region, act):
        return act()

    def carry(self):
        """Whoever sends to the front of a region gets a socket of its own behind it, at which answers come back."""
        region_at = {self.address(region): region for region in self.regions}
        behind, back, held, numbers = {}, {}, [], itertools.count()
        while not self.ended.is_set():
            patience = max(0, held[0][0] - time.monotonic()) if held else 0.1
            for ready in select.select([*self.fronts, *back], [], [], patience)[0]:
                datagram, source = ready.recvfrom(65535)
                if ready in back:
                    out, to, delay = back[ready]
                else:
                    region = self.fronts[ready]
                    # A node that joins dials from no region.
                    delay = self.matrix[region_at[source[0]]][region] / 2000 if source[0] in region_at else 0
                    if (source, region) not in behind:
                        behind[source, region] = bound(source[0], 0)
                        back[behind[source, region]] = ready, source, delay
                    out, to = behind[source, region], (self.address(region), wan.MESH_PORT)
                heapq.heappush(held, (time.monotonic() + delay, next(numbers), out, to, datagram))
            while held and held[0][0] <= time.monotonic():
                *_, out, to, datagram = heapq.heappop(held)
                out.sendto(datagram, to)
        for one in [*self.fronts, *back]:
            one.close()


def bound(address, port):
    one = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    one.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    one.bind((address, port))
    return one
