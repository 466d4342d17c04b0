"""A name server that knows no name. Without one, Docker's resolver doesn't answer for a stopped service."""

import asyncio
import socket

RESPONSE_WITH_RECURSION = 0x81
NO_SUCH_NAME = 0x83


def start(address: str) -> None:
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((address, 53))

    def answer() -> None:
        query, client = server.recvfrom(512)
        server.sendto(query[:2] + bytes([RESPONSE_WITH_RECURSION, NO_SUCH_NAME]) + query[4:], client)

    asyncio.get_running_loop().add_reader(server, answer)
