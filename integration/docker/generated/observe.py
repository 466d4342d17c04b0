"""What a user sees after a step, as far as the files fix it."""

import asyncio
import json
from collections import Counter, defaultdict
from collections.abc import Iterable

from . import deliberate
from .case import COMPLETED, HEALTHY, NAMES, SHARED_MOUNTS, Command, Project, Step
from .containers import Container, Containers, Entry

# Values by subject. A subject is a topic, and after a colon what it is about.
Observation = dict[str, str]

CLOSED = "closed"
NO_ANSWER = "no answer"


class Unobservable(Exception):
    """An observation could not be made."""


def tally(values: Iterable[str]) -> str:
    counts = sorted(Counter(values).items())
    return ", ".join(value if count == 1 else f"{count} times {value}" for value, count in counts)


def grouped(pairs: Iterable[tuple[str, str]]) -> Observation:
    values = defaultdict(list)
    for subject, value in pairs:
        values[subject].append(value)
    return {subject: tally(entries) for subject, entries in values.items()}


def is_unreachable(value: str) -> bool:
    """Whether a tally has only failed connections. It doesn't matter if they were refused or dropped."""
    return all(entry.endswith((CLOSED, NO_ANSWER)) for entry in value.split(", "))


def title(container: Container) -> str:
    return container.service if container.role == "service" else f"{container.role} of {container.service}"


def edition(container: Container) -> str:
    return f"version {container.version} on {container.image}"


def running(containers: Containers) -> Observation:
    return grouped((f"runs: {title(container)}", edition(container)) for container in containers.running)


def file_lines(container: Container, lines: Iterable[str]) -> Iterable[tuple[str, str]]:
    for line in lines:
        path, _, text = line.partition(":")
        yield f"file: {path} in {title(container)}", text


def final_files(containers: Containers, entry: Entry) -> Iterable[tuple[str, str]]:
    """What a container saw before it exited, without the lines that others may just have been writing."""
    container = entry.container
    shared = tuple(f"/srv/{kind}/log:" for kind in SHARED_MOUNTS)
    shares_all = any(service.volumes_from for service in containers.project.all_services)
    lines = [
        line
        for line in entry.files
        if f":{container.service}-" in line
        or not (line.startswith(shared) or (shares_all and "/log:" in line))
    ]
    lines = deliberate.lasting_files(containers.migrations, container, lines)
    pairs = file_lines(container, deliberate.without_kept_files(containers.project, container, lines))
    return ((subject.replace("file:", "left:"), text) for subject, text in pairs)


def start_order(containers: Containers, command: Command) -> Iterable[tuple[str, str]]:
    project, journal = containers.project, containers.journal
    selection = project.selection(command)
    for name in sorted(selection):
        starts = containers.entries("started", name)
        if command.verb == "run" and name in command.services:
            starts = [e for e in journal if (e.event, e.container.role) == ("started", "one-off")]
        for edge in project[name].edges:
            event = {HEALTHY: "healthy", COMPLETED: "completed"}.get(edge.condition, "")
            causes = containers.entries(event, edge.service)
            if starts and causes and edge.service in selection:
                is_after = journal.index(starts[0]) > journal.index(causes[-1])
                yield (
                    f"order: {name} starts",
                    f"{'after' if is_after else 'before'} {edge.service} is {event}",
                )


def stop_order(containers: Containers) -> Iterable[tuple[str, str]]:
    journal = containers.journal
    for name, service in containers.project.services.items():
        ends = containers.entries("stopped", name)
        for edge in service.edges:
            signals = containers.entries("terminated", edge.service)
            if ends and signals:
                is_before = journal.index(ends[-1]) < journal.index(signals[0])
                yield f"order: {name} stops", f"{'before' if is_before else 'after'} {edge.service}"


def overlaps(containers: Containers) -> Iterable[tuple[str, str]]:
    """The outdated containers that still ran when a one-shot service started."""
    project = containers.project
    for name, service in project.services.items():
        starts = containers.entries("started", name) if service.is_one_shot else []
        for other in {other for entry in starts for other in entry.others if other.role == "service"}:
            wanted = project[other.service]
            is_outdated = (other.version, other.image) != (wanted.version, wanted.image)
            if is_outdated and not deliberate.serves_during(project, other.service, name):
                yield f"overlap: {name} runs beside", f"the old {other.service}"


def history(containers: Containers, step: Step, is_docker: bool) -> Observation:
    """What has started and ended in this step, and in which order."""
    pairs: list[tuple[str, str]] = []
    journal = containers.journal
    if is_docker:
        journal = deliberate.with_unreported_signals(containers.project, step, journal)
        journal = deliberate.with_skipped_hooks(containers.project, step, journal)
    for entry in journal:
        if entry.event == "started":
            pairs.append((f"starts: {title(entry.container)}", edition(entry.container)))
        elif entry.event in ("completed", "failed", "stopped", "killed"):
            pairs.append((f"ends: {title(entry.container)}", entry.event))
        pairs.extend(final_files(containers, entry))

    if isinstance(step, Command):
        if step.verb in ("up", "start", "run") and "--no-deps" not in step.flags:
            pairs.extend(start_order(containers, step))
        if step.verb in ("stop", "down"):
            pairs.extend(stop_order(containers))
        if step.verb == "up":
            pairs.extend(overlaps(containers))
    return grouped(pairs)


def forbidden_starts(containers: Containers, command: Command) -> Observation:
    """After a failed command: the services that have started although a required dependency has failed."""
    project = containers.project
    selection = project.selection(command)
    pairs = []
    for name in selection if command.verb == "up" else ():
        wanted = project[name]
        starts = [entry.container for entry in containers.entries("started", name)]
        for edge in wanted.edges:
            has_failed = containers.entries("failed", edge.service) and not containers.entries(
                "completed", edge.service
            )
            is_unmet = {HEALTHY: project[edge.service].health == "failing", COMPLETED: has_failed}.get(
                edge.condition
            )
            # The old version may come back.
            is_new = any(c.version == wanted.version and c.image == wanted.image for c in starts)
            was_stopped = containers.entries("stopped", name)
            if is_unmet and edge.required and edge.service in selection and is_new and not was_stopped:
                pairs.append((f"order: {name} starts", f"although {edge.service} has failed"))
    return grouped(pairs)


def listed(output: str) -> list[tuple[str, str]]:
    """The service and state of each container that `ps --format json` shows as running or restarting."""
    try:
        rows = [json.loads(line) for line in output.splitlines()]
        return [(row["Service"], f"{row['State']} {row['Health']}".strip()) for row in rows]
    except (ValueError, KeyError, TypeError) as error:
        raise Unobservable(f"`ps` has printed {output!r}") from error


async def inside(project: Project, container: Container) -> list[tuple[str, str]]:
    """The files of a running container, and the services that it reaches by their names."""
    pairs = list(
        file_lines(container, deliberate.without_kept_files(project, container, await container.files()))
    )
    peers = [s for s in project.all_services if not s.is_one_shot and s.name != container.service]
    answers = await container.ask(" ".join(["reach", *(f"{peer.name}:{peer.port}" for peer in peers)]))
    if len(answers) != len(peers):
        raise Unobservable(f"{container.service} has answered {answers}")

    for line in answers:
        peer, _, answer = line.partition(" ")
        if answer in NAMES:
            pairs.append((f"connects: {container.service} to {peer}", answer))
        elif "timed out" in answer:
            pairs.append((f"connects: {container.service} to {peer}", NO_ANSWER))
    return pairs


async def published(address: str, port: int) -> str:
    """The service that answers on a published port."""

    async def fetch() -> bytes:
        reader, writer = await asyncio.open_connection(address, port)
        try:
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            return await reader.read()
        finally:
            writer.close()

    try:
        page = await asyncio.wait_for(fetch(), 3)
    except asyncio.TimeoutError:
        return NO_ANSWER
    except OSError:
        return CLOSED
    return page.decode().split()[-1] if page else CLOSED
