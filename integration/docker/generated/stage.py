"""A project on one engine: its files, its commands and its containers."""

import asyncio
import itertools
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from . import deliberate, observe
from .case import NAMES, Command, Crash, Edit, Illness, Project, Step
from .containers import Containers, Gone
from .files import HOST_PATHS, MOUNTED_FILES, compose_files
from .observe import Observation, Unobservable
from .situation import Situation

CLEANUP = Command("down", ("--volumes", "--remove-orphans"), has_profile=True)
# These lie below the ephemeral ports, and below those that agents give to tasks.
PORTS = itertools.cycle(range(20000, 30000))
NUMBERS = itertools.count(1)
# In seconds. Docker always comes to rest, however busy the host is.
DOCKER_PATIENCE = 200


@dataclass(frozen=True)
class Engine:
    name: str
    # The words before those of Compose.
    command: tuple[str, ...]
    # The addresses at which published ports must answer.
    hosts: tuple[str, ...]

    @property
    def is_docker(self) -> bool:
        return self.name == "Docker"


@dataclass(frozen=True)
class Setting:
    registry: str
    # The address at which containers reach this program.
    address: str
    # A directory that all hosts see.
    directory: Path
    # The seconds to wait for the effects of a step on tepui. A command has five times as long.
    patience: float


class Stage:
    def __init__(self, setting: Setting, engine: Engine, project: Project) -> None:
        self.setting, self.engine = setting, engine
        self.patience = DOCKER_PATIENCE if engine.is_docker else setting.patience
        self.containers = Containers(project)
        self.root = setting.directory / f"case{next(NUMBERS)}"
        self.directory = self.root / self.root.name
        self.ports = {name: next(PORTS) for name in NAMES}
        self.situation = Situation(project)
        self.last_step: Step | None = None
        # What the commands have printed.
        self.output = ""

    def prepare(self, journal_port: int) -> None:
        variables = {
            "REGISTRY": self.setting.registry,
            "JOURNAL": f"{self.setting.address}:{journal_port}",
            "HOST_PATHS": self.root,
            **{f"PORT_{name}": port for name, port in self.ports.items()},
        }
        self.write({".env": "".join(f"{name}={value}\n" for name, value in variables.items())})
        self.write(MOUNTED_FILES)
        self.write_project()
        for name in HOST_PATHS:
            (self.root / name).mkdir()

    def write(self, files: dict[str, str]) -> None:
        for path, text in files.items():
            (self.directory / path).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / path).write_text(text)

    def write_project(self) -> None:
        project = self.containers.project
        (self.directory / "compose.override.yaml").unlink(missing_ok=True)
        self.write(
            compose_files(deliberate.project_for_docker(project) if self.engine.is_docker else project)
        )

    async def compose(self, words: list[str]) -> tuple[int | None, str, str]:
        """The exit code, unless the command hangs, and both outputs."""
        pipe, nothing = asyncio.subprocess.PIPE, asyncio.subprocess.DEVNULL
        process = await asyncio.create_subprocess_exec(
            *self.engine.command, *words, cwd=self.directory, stdin=nothing, stdout=pipe, stderr=pipe
        )
        outputs = asyncio.ensure_future(process.communicate())
        in_time, _ = await asyncio.wait([outputs], timeout=5 * self.patience)
        if not in_time:
            process.kill()
        stdout, stderr = await outputs
        return process.returncode if in_time else None, stdout.decode(), stderr.decode()

    async def states(self) -> list[tuple[str, str]]:
        stdout = stderr = ""

        # On a starved host, the client may give up before the server answers.
        async def has_answered() -> bool:
            nonlocal stdout, stderr
            code, stdout, stderr = await self.compose(["ps", "--format", "json"])
            return code == 0

        if not await self.until(has_answered):
            raise Unobservable(f"`ps` fails on {self.engine.name}: {stderr}")
        return observe.listed(stdout)

    async def until(self, condition: Callable[[], Awaitable[bool]], longest_pause: float = 2) -> bool:
        deadline = time.monotonic() + self.patience
        pause = 0.1
        while not await condition():
            if time.monotonic() > deadline:
                return False
            await asyncio.sleep(pause)
            pause = min(2 * pause, longest_pause)
        return True

    async def act(self, step: Step) -> Observation:
        containers = self.containers
        project = containers.project
        containers.journal = []
        containers.migrations |= project.jobs()
        containers.skipped = (
            deliberate.skipped_on_docker(self.situation, step, containers.succeeded)
            if self.engine.is_docker
            else set()
        )
        self.situation = self.situation.after(step)
        is_first, self.last_step = self.last_step is None, step
        if isinstance(step, Edit):
            containers.project = self.situation.project
            self.write_project()
            return {}
        if isinstance(step, Crash):
            for container in containers.of(step.service):
                containers.exit(container, step.code)
            return {}
        if isinstance(step, Illness):
            return await self.sicken(step.service)

        if is_first and step.verb == "up":
            containers.slow, containers.prompt = slow_and_prompt(project, step)
        containers.held = deliberate.failing_later(project)
        started = time.monotonic()
        code, stdout, stderr = await self.compose(step.words)
        containers.slow, containers.held = set(), set()
        self.output += f"$ {step}    # {time.monotonic() - started:.1f} s\n{stdout}{stderr}"
        if code is None and self.engine.is_docker:
            raise Unobservable(f"Docker hangs:\n{self.output}")
        return {"exit code": "none, it hangs" if code is None else str(code)}

    async def sicken(self, service: str) -> Observation:
        patients = self.containers.of(service)

        async def is_noticed() -> bool:
            # A check runs once a second.
            await asyncio.sleep(1)
            has_ended = any(patient not in self.containers.running for patient in patients)
            return has_ended or (await self.states()).count((service, "running unhealthy")) == len(patients)

        if not patients:
            return {}
        try:
            for patient in patients:
                await patient.ask("sicken")
            await asyncio.sleep(1)
            was_noticed = await self.until(is_noticed)
            for patient in patients:
                await patient.ask("recover")
        except Gone:
            return {"illness": "a container has ended"}
        return {"illness": "noticed" if was_noticed else "not noticed"}

    async def surroundings(self) -> Observation:
        """The files, the connections and the published ports."""
        project = self.containers.project
        idle = [container for container in self.containers.running if container.is_idle]
        views = await asyncio.gather(*(observe.inside(project, container) for container in idle))
        pairs = [pair for view in views for pair in view]
        for service in project.all_services:
            answers = {await observe.published(host, self.ports[service.name]) for host in self.engine.hosts}
            pairs.extend((f"port: of {service.name}", answer) for answer in answers)
        return observe.grouped(pairs)


def slow_and_prompt(project: Project, command: Command) -> tuple[set[str], set[str]]:
    """The slow services of a first `up`, and the services that can start before any of those is ready."""
    selection = project.selection(command)
    slow = {name for name in selection if project[name].is_slow}
    failing = {name for name in selection if project[name].health == "failing" or project[name].failures}
    waits = {name: project.awaited(project.with_dependencies([name])) for name in selection}
    return slow, {name for name in selection if not waits[name] & (slow | failing)}


@asynccontextmanager
async def staged(setting: Setting, engine: Engine, project: Project) -> AsyncIterator[Stage]:
    stage = Stage(setting, engine, project)
    server = await asyncio.start_server(stage.containers.accept, setting.address, 0)
    stage.prepare(server.sockets[0].getsockname()[1])
    try:
        yield stage
    finally:
        if stage.last_step != CLEANUP:
            await stage.compose(CLEANUP.words)
        server.close()
        await stage.containers.close()
        shutil.rmtree(stage.root)
