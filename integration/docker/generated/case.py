"""A case: the services of a project, and the steps that a user takes with it."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

NAMES = ("ant", "bee", "cat", "dog", "eel")
PROFILE = "extra"

STARTED = "service_started"
HEALTHY = "service_healthy"
COMPLETED = "service_completed_successfully"
# These two mean the same as STARTED: the short form of `depends_on`, and `links`.
LISTED = "listed"
LINKED = "linked"

ENDLESS_RESTARTS = ("always", "unless-stopped", "policy-any")

# The mounts whose files several services can share.
NAMED_VOLUMES = ("data", "cache")
SHARED_MOUNTS = (*NAMED_VOLUMES, "project", "host", "device", "memory")


@dataclass(frozen=True)
class Dependency:
    service: str
    condition: str = STARTED
    required: bool = True
    restart: bool = False


@dataclass(frozen=True)
class Mount:
    # A key of `files.MOUNTS`.
    kind: str
    # Empty, `ro` or `nocopy`.
    option: str = ""


@dataclass(frozen=True)
class Service:
    name: str
    # A one-shot service exits by itself, after this many failed attempts in each step.
    is_one_shot: bool = False
    failures: int = 0
    # Empty, `passing` or `failing`.
    health: str = ""
    # In the first step, it turns healthy or exits only after all that needn't wait for that have started.
    is_slow: bool = False
    version: int = 1
    image: str = "plain"
    # A key of `files.RESTARTS`.
    restart: str = ""
    replicas: int = 1
    # `scale` or `deploy`, which has `replicas`. If empty, a single replica isn't spelt out.
    replicas_key: str = ""
    has_profile: bool = False
    has_port: bool = False
    dependencies: tuple[Dependency, ...] = ()
    mounts: tuple[Mount, ...] = ()
    networks: tuple[str, ...] = ()
    hooks: tuple[str, ...] = ()
    volumes_from: str = ""
    network_from: str = ""
    # Empty, `include`, `extends` or `override`.
    layout: str = ""
    # An edit may add it to the files, or remove it.
    is_absent: bool = False

    @property
    def port(self) -> int:
        return 8000 + NAMES.index(self.name)

    @property
    def edges(self) -> tuple[Dependency, ...]:
        """Its dependencies, with those that other keys imply."""
        named = {dependency.service for dependency in self.dependencies}
        implied = sorted({self.volumes_from, self.network_from} - named - {""})
        return (*self.dependencies, *(Dependency(name) for name in implied))


@dataclass(frozen=True)
class Command:
    verb: str
    flags: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    has_profile: bool = False
    # What the container of `run` exits with.
    code: int = 0

    @property
    def words(self) -> list[str]:
        profile = ["--profile", PROFILE] if self.has_profile else []
        arguments = {"run": ["one-off", str(self.code)]}.get(self.verb, [])
        fixed = {"up": ["-d"], "run": ["--rm", "-T"], "rm": ["-f"]}.get(self.verb, [])
        return [*profile, self.verb, *fixed, *self.flags, *self.services, *arguments]

    def __str__(self) -> str:
        return " ".join(["compose", *self.words])


@dataclass(frozen=True)
class Edit:
    service: str
    field: str
    value: Any

    def __str__(self) -> str:
        return f"edit {self.service}: {self.field} = {self.value}"


@dataclass(frozen=True)
class Crash:
    service: str
    code: int

    def __str__(self) -> str:
        return f"the containers of {self.service} exit with {self.code}"


@dataclass(frozen=True)
class Illness:
    service: str

    def __str__(self) -> str:
        return f"the containers of {self.service} turn unhealthy, and recover"


Step = Command | Edit | Crash | Illness


@dataclass(frozen=True)
class Project:
    all_services: tuple[Service, ...]

    @property
    def services(self) -> dict[str, Service]:
        """The services that are in the files."""
        return {service.name: service for service in self.all_services if not service.is_absent}

    def __getitem__(self, name: str) -> Service:
        return next(service for service in self.all_services if service.name == name)

    def edited(self, edit: Edit) -> "Project":
        changed = replace(self[edit.service], **{edit.field: edit.value})
        return Project(tuple(changed if old.name == edit.service else old for old in self.all_services))

    def with_dependencies(self, names: Iterable[str]) -> set[str]:
        found = set(names)
        # A service depends only on earlier ones.
        for service in reversed(self.all_services):
            if service.name in found:
                found.update(edge.service for edge in service.edges)
        return found

    def active(self, command: Command) -> set[str]:
        """Naming a service activates its profile."""
        has_profile = command.has_profile or any(self[name].has_profile for name in command.services)
        return {name for name, service in self.services.items() if has_profile or not service.has_profile}

    def selection(self, command: Command) -> set[str]:
        """The services that `up` starts, if it gets the names, profile and flags of this command."""
        active = self.active(command)
        if "--no-deps" in command.flags:
            return set(command.services) or active

        found = set(command.services) or set(active)
        for service in reversed(self.all_services):
            if service.name in found:
                found.update(edge.service for edge in service.edges if edge.service in active)
        return found

    def awaited(self, names: Iterable[str], conditions: Iterable[str] = (HEALTHY, COMPLETED)) -> set[str]:
        """The services whose health or end one of these services names as a condition."""
        edges = [edge for name in names for edge in self[name].edges]
        return {edge.service for edge in edges if edge.condition in conditions}

    def jobs(self) -> set[str]:
        """The one-shot services for whose end another service waits."""
        return self.awaited(self.services, [COMPLETED])

    def mounts(self, name: str) -> tuple[Mount, ...]:
        """The mounts of a service, with those of `volumes_from`."""
        service = self[name]
        kinds = {mount.kind for mount in service.mounts}
        inherited = self.mounts(service.volumes_from) if service.volumes_from else ()
        return (*service.mounts, *(mount for mount in inherited if mount.kind not in kinds))


@dataclass(frozen=True)
class Case:
    project: Project
    steps: tuple[Step, ...]
