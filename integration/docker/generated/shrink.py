"""Reduces a case that differs, for as long as the same topics still do."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import fields, replace
from functools import partial
from typing import Any

from .case import Case, Command, Project, Service, Step
from .observe import Unobservable
from .play import Difference, topic
from .rules import is_sound

# Makes a case smaller. It applies to any case, so the cuts that work alone can be tried together.
Cut = Callable[[Case], Case]
Comparison = Callable[[Case], Awaitable[Difference | None]]


def change_services(change: Callable[[Service], Service], case: Case) -> Case:
    return replace(case, project=Project(tuple(change(service) for service in case.project.all_services)))


def drop_step(step: Step, case: Case) -> Case:
    return replace(case, steps=tuple(other for other in case.steps if other is not step))


def simplify_commands(field: str, value: object, case: Case) -> Case:
    changes: dict[str, Any] = {field: value}
    steps = tuple(replace(step, **changes) if isinstance(step, Command) else step for step in case.steps)
    return replace(case, steps=steps)


def drop_service(name: str, case: Case) -> Case:
    services = tuple(
        replace(
            service,
            dependencies=tuple(edge for edge in service.dependencies if edge.service != name),
            volumes_from=service.volumes_from.replace(name, ""),
            network_from=service.network_from.replace(name, ""),
        )
        for service in case.project.all_services
        if service.name != name
    )
    steps = []
    for step in case.steps:
        named = step.services if isinstance(step, Command) else (step.service,)
        if name not in named:
            steps.append(step)
        elif isinstance(step, Command) and len(named) > 1:
            steps.append(replace(step, services=tuple(other for other in named if other != name)))
    return Case(Project(services), tuple(steps))


def reset(names: list[str], field: str, case: Case) -> Case:
    changes = {field: getattr(Service(""), field)}
    return change_services(lambda s: replace(s, **changes) if s.name in names else s, case)


def drop_mount(kind: str, case: Case) -> Case:
    return change_services(lambda s: replace(s, mounts=tuple(m for m in s.mounts if m.kind != kind)), case)


def cuts(case: Case) -> Iterator[list[Cut]]:
    """Groups of cuts, the coarse ones first."""
    services = case.project.all_services
    names = [service.name for service in services]
    yield [partial(drop_step, step) for step in case.steps]
    yield [partial(drop_service, name) for name in names]
    keys = [field.name for field in fields(Service)[1:]]
    commands = [
        partial(simplify_commands, *pair)
        for pair in (("flags", ()), ("services", ()), ("has_profile", False))
    ]
    yield [*(partial(reset, names, key) for key in keys), *commands]
    kinds = sorted({mount.kind for service in services for mount in service.mounts})
    yield [
        *(partial(drop_mount, kind) for kind in kinds),
        *(partial(reset, [n], key) for n in names for key in keys),
    ]


def up_to(case: Case, difference: Difference) -> Case:
    return replace(case, steps=case.steps[: len(difference.records)])


async def shrink(
    case: Case, difference: Difference, compare: Comparison, seconds: float
) -> tuple[Case, Difference]:
    deadline = time.monotonic() + seconds
    topics = {topic(subject) for subject in difference.values()}

    async def attempt(smaller: Case) -> Difference | None:
        if not is_sound(smaller) or time.monotonic() > deadline:
            return None
        try:
            found = await compare(smaller)
        except Unobservable:
            return None
        return found if found and topics & {topic(subject) for subject in found.values()} else None

    async def best(case: Case, group: list[Cut]) -> tuple[Case, Difference] | None:
        tries = {cut(case): cut for cut in group if cut(case) != case}
        results = await asyncio.gather(*map(attempt, tries))
        working = [(smaller, found) for smaller, found in zip(tries, results, strict=True) if found]
        for smaller, _ in working:
            case = tries[smaller](case)
        if len(working) > 1 and (found := await attempt(case)):
            return case, found
        return working[0] if working else None

    case, before = up_to(case, difference), None
    while case != before:
        before = case
        for level in range(len(list(cuts(case)))):
            if smaller := await best(case, list(cuts(case))[level]):
                case, difference = up_to(*smaller), smaller[1]
    return case, difference
