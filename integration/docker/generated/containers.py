"""Directs the containers of one project, which run `program.sh`, and keeps a journal of what they do.

A container turns healthy or exits only after the journal has the entry, so causes precede their effects.
"""

import asyncio
import socket
from collections.abc import Coroutine
from dataclasses import dataclass, field

from .case import NAMED_VOLUMES, Project

# How long a container takes to turn healthy, finish or stop. An engine that doesn't wait gets out of order.
WORK_SECONDS = 0.3


class Gone(Exception):
    """The container has ended before it answered."""


@dataclass(eq=False)
class Container:
    service: str
    version: int
    image: str
    # `service`, `one-off`, `post_start` or `pre_stop`.
    role: str
    writer: asyncio.StreamWriter
    lines: "asyncio.Queue[str | None]" = field(default_factory=asyncio.Queue)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    # It does nothing further by itself.
    is_idle: bool = False
    is_ending: bool = False

    async def ask(self, request: str) -> list[str]:
        async with self.turn:
            self.writer.write(f"{request}\n".encode())
            answer = []
            while (line := await self.lines.get()) != "done":
                if line is None:
                    self.lines.put_nowait(None)
                    raise Gone
                answer.append(line)
            return answer

    async def files(self) -> list[str]:
        """Each line of each file as `PATH:LINE`, and the owners of the named volumes."""
        paths = " ".join(f"/srv/{name}" for name in NAMED_VOLUMES)
        return await self.ask("files") + await self.ask(f"owners {paths}")

    def exit(self, code: int) -> None:
        self.is_idle, self.is_ending = False, True
        self.writer.write(f"exit {code}\n".encode())


@dataclass(frozen=True)
class Entry:
    # `started`, `healthy`, `completed`, `failed`, `terminated`, `stopped` or `killed`.
    event: str
    container: Container
    # At a start: the other containers that run.
    others: tuple[Container, ...] = ()
    # At the end of a one-shot or one-off container: what it saw.
    files: tuple[str, ...] = ()


class Containers:
    def __init__(self, project: Project) -> None:
        self.project = project
        self.running: list[Container] = []
        # The entries of the current step.
        self.journal: list[Entry] = []
        # The slow services of this step, and the services whose start they wait for.
        self.slow: set[str] = set()
        self.prompt: set[str] = set()
        # The services that don't exit before this is emptied.
        self.held: set[str] = set()
        # The one-shot services that exit at once in this step, and leave no trace.
        self.skipped: set[str] = set()
        # The services whose last container has exited by itself with 0.
        self.succeeded: set[str] = set()
        # The services for whose end another one has waited in some step.
        self.migrations: set[str] = set()
        # Counts every change, to tell whether one has overlapped with an observation.
        self.changes = 0
        self.tasks: set[asyncio.Task[None]] = set()

    def of(self, service: str) -> list[Container]:
        return [c for c in self.running if c.service == service and c.role == "service"]

    def entries(self, event: str, service: str) -> list[Entry]:
        return [
            entry
            for entry in self.journal
            if (entry.event, entry.container.service, entry.container.role) == (event, service, "service")
        ]

    def is_idle(self) -> bool:
        return all(container.is_idle for container in self.running)

    def note(self, entry: Entry) -> None:
        self.journal.append(entry)
        self.changes += 1

    def in_background(self, work: Coroutine[None, None, None]) -> None:
        async def until_gone() -> None:
            try:
                await work
            except Gone:
                return

        self.tasks.add(asyncio.create_task(until_gone()))

    async def close(self) -> None:
        """Raises what has gone wrong in the background."""
        for container in self.running:
            container.writer.close()
        for task in self.tasks:
            if task.done():
                task.result()
            task.cancel()

    async def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        greeting = await read_line(reader)
        if greeting is None:
            writer.close()
            return

        # A container that has lost its network can't close the connection.
        connection = writer.get_extra_info("socket")
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            connection.setsockopt(socket.IPPROTO_TCP, option, 1)

        service, version, image, role, *arguments = greeting.split()
        container = Container(service, int(version), image, arguments[0] if role == "hook" else role, writer)
        self.running.append(container)
        self.changes += 1
        self.in_background(self.direct(container, int(arguments[0]) if role == "one-off" else 0))
        while (line := await read_line(reader)) is not None:
            if line == "terminated":
                self.in_background(self.stop(container))
            else:
                container.lines.put_nowait(line)

        container.lines.put_nowait(None)
        self.running.remove(container)
        self.changes += 1
        if not container.is_ending:
            self.note(Entry("killed", container))
        writer.close()

    async def direct(self, container: Container, code: int) -> None:
        service = self.project[container.service]
        if container.role == "service" and service.name in self.skipped:
            container.exit(0)
            return

        self.note(Entry("started", container, others=tuple(c for c in self.running if c is not container)))
        if container.role in ("post_start", "pre_stop"):
            container.exit(0)
            return

        await container.ask("write")
        if container.role == "one-off":
            await self.finish(container, code)
            return

        self.succeeded.discard(service.name)
        if service.is_one_shot:
            await self.work(service.name)
            await self.finish(container, int(len(self.entries("failed", service.name)) < service.failures))
        else:
            await container.ask(f"serve {service.port}")
            if service.health == "passing":
                await self.work(service.name)
                self.note(Entry("healthy", container))
                await container.ask("recover")
            if service.health:
                # It spares a look before the engine's next check.
                await asyncio.sleep(1)
            container.is_idle = not container.is_ending

    async def work(self, service: str) -> None:
        await asyncio.sleep(WORK_SECONDS)
        while service in self.held or (
            service in self.slow and not all(self.entries("started", name) for name in self.prompt)
        ):
            await asyncio.sleep(0.1)

    async def finish(self, container: Container, code: int) -> None:
        files = tuple(await container.files())
        self.note(Entry("failed" if code else "completed", container, files=files))
        self.exit(container, code)

    def exit(self, container: Container, code: int) -> None:
        if container.role == "service" and code == 0:
            self.succeeded.add(container.service)
        container.exit(code)

    async def stop(self, container: Container) -> None:
        if container.is_ending:
            return

        container.is_idle, container.is_ending = False, True
        self.note(Entry("terminated", container))
        await asyncio.sleep(WORK_SECONDS)
        self.note(Entry("stopped" if container in self.running else "killed", container))
        container.exit(0)


async def read_line(reader: asyncio.StreamReader) -> str | None:
    try:
        line = await reader.readline()
    except OSError:
        return None
    return line.decode().rstrip() if line else None
