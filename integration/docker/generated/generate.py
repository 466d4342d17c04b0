"""Turns a seed into a case. Each choice is made blindly, and kept if the rules allow the result."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import Any, TypeVar

from .case import (
    COMPLETED,
    HEALTHY,
    LINKED,
    LISTED,
    NAMED_VOLUMES,
    NAMES,
    STARTED,
    Case,
    Command,
    Crash,
    Dependency,
    Edit,
    Illness,
    Mount,
    Project,
    Service,
    Step,
)
from .files import MOUNTS, RESTARTS
from .images import IMAGES
from .rules import is_sound

T = TypeVar("T")

# The keys that can be left out, to compare a tepui that lacks them.
OPTIONAL_KEYS = ("post_start", "pre_stop", "volumes_from", "network_mode", "driver_opts")
NETWORKS = (
    ("front",),
    ("back",),
    ("front", "back"),
    ("default", "back"),
    ("default", "inner"),
    ("back", "inner"),
)
FLAGS = {
    "up": {
        "--wait": 0.25,
        "--force-recreate": 0.1,
        "--no-deps": 0.2,
        "--remove-orphans": 0.2,
        "--no-recreate": 0.05,
    },
    "run": {"--no-deps": 0.3},
    "restart": {"--no-deps": 0.15},
    "down": {"--volumes": 0.3, "--remove-orphans": 0.2},
}
STEPS = {
    "edit": 9,
    "up": 2,
    "run": 2,
    "stop": 3,
    "start": 0.5,
    "restart": 2,
    "kill": 1.5,
    "down": 1.5,
    "crash": 3,
    "illness": 4,
}


class Dice(Random):
    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def weighted(self, weights: dict[T, float]) -> T:
        return self.choices(list(weights), list(weights.values()))[0]


def mounts(dice: Dice) -> tuple[Mount, ...]:
    chances = {"data": 0.6, "cache": 0.15, "anonymous": 0.15, "project": 0.15}
    chosen = []
    for kind in MOUNTS:
        if dice.chance(chances.get(kind, 0.06)):
            options: dict[str, float] = {"": 8, "ro": 1, "nocopy": 1} if kind in NAMED_VOLUMES else {"": 1}
            chosen.append(Mount(kind, dice.weighted(options)))
    return tuple(chosen)


def dependency(dice: Dice, target: Service) -> Dependency:
    conditions: dict[str, float] = {LISTED: 1, STARTED: 1, LINKED: 0.3}
    if target.is_one_shot:
        conditions[COMPLETED] = 12
    if target.health:
        conditions[HEALTHY] = 4
    condition = dice.weighted(conditions)
    if condition in (LISTED, LINKED):
        return Dependency(target.name, condition)
    return Dependency(target.name, condition, required=dice.chance(0.85), restart=dice.chance(0.2))


def choices(dice: Dice, service: Service, earlier: tuple[Service, ...]) -> Iterator[tuple[str, Any]]:
    """Fields of a service, with a value to try for each."""
    yield "has_profile", dice.chance(0.17)
    yield "image", dice.weighted(dict(zip(IMAGES, (5, 4, 1), strict=True)))
    restart = dice.choice(["", "", "on-failure", *RESTARTS])
    yield "restart", restart
    # A failure that isn't retried cuts the case short.
    yield "failures", dice.weighted({0: 5, 1: 4.5, 3: 0.5} if "on-failure" in restart else {0: 14, 1: 1})
    yield "health", dice.weighted({"": 6, "passing": 4, "failing": 0.3})
    yield "is_slow", dice.chance(0.4)
    yield "replicas_key", dice.weighted({"": 8, "scale": 1, "deploy": 1})
    yield "replicas", dice.weighted({1: 9, 2: 1})
    yield "network_from", dice.choice(earlier).name if earlier and dice.chance(0.15) else ""
    yield "has_port", dice.chance(0.25)
    yield "mounts", mounts(dice)
    yield "networks", dice.choice(NETWORKS) if dice.chance(0.25) else ()
    yield "layout", dice.weighted({"": 7, "include": 1, "extends": 1, "override": 1})
    yield "hooks", tuple(hook for hook in ("post_start", "pre_stop") if dice.chance(0.1))
    edges: tuple[Dependency, ...] = ()
    for target in earlier:
        if dice.chance(0.75 if target.is_one_shot else 0.5):
            edges = (*edges, dependency(dice, target))
            yield "dependencies", edges
    yield "volumes_from", dice.choice(earlier).name if earlier and dice.chance(0.1) else ""
    yield "is_absent", dice.chance(0.05)


def project(dice: Dice) -> Project:
    names = NAMES[: dice.weighted({2: 3, 3: 5, 4: 2, 5: 0.3})]
    result = Project(
        tuple(Service(name, is_one_shot=name != names[-1] and dice.chance(0.5)) for name in names)
    )
    for index, name in enumerate(names):
        for field, value in choices(dice, result[name], result.all_services[:index]):
            changed = result.edited(Edit(name, field, value))
            if is_sound(Case(changed, ())):
                result = changed
    return result


def command(dice: Dice, current: Project, verb: str) -> Command:
    names = list(current.services)
    count = 1 if verb == "run" else dice.weighted({0: 7, 1: 2.3, 2: 0.7})
    services = tuple(sorted(dice.sample(names, min(count, len(names)))))
    flags = tuple(flag for flag, probability in FLAGS.get(verb, {}).items() if dice.chance(probability))
    has_profiles = any(service.has_profile for service in current.all_services)
    code = dice.choice([0, 3]) if verb == "run" else 0
    return Command(verb, flags, services, has_profiles and dice.chance(0.5), code)


def edits(dice: Dice, current: Project) -> list[Step]:
    """A new version of some services, or one other change."""
    if dice.chance(0.5):
        changed = [service for service in current.all_services if dice.chance(0.7)]
        return [Edit(service.name, "version", service.version + 1) for service in changed]

    service = dice.choice(current.all_services)
    values = {
        "image": dice.choice(IMAGES),
        "replicas": 3 - service.replicas,
        "mounts": mounts(dice),
        "networks": dice.choice(NETWORKS),
        "restart": dice.choice(list(RESTARTS)),
        "has_port": not service.has_port,
        "is_absent": not service.is_absent,
        "failures": 3,
    }
    field = dice.choice(list(values))
    return [Edit(service.name, field, values[field])]


def episode(dice: Dice, current: Project) -> list[Step]:
    """A step, mostly with the command that a user would follow it with."""
    kind = dice.weighted(STEPS)
    name = dice.choice(list(current.services))
    if kind == "crash":
        return [Crash(name, dice.choice([0, 1, 1]))] * dice.weighted({1: 4, 3: 1})
    if kind == "illness":
        return [Illness(name)]
    if kind == "edit":
        verb = dice.weighted({"up": 10, "restart": 1, "run": 1, "stop": 1})
        return [*edits(dice, current), command(dice, current, verb)]

    steps: list[Step] = [command(dice, current, kind)]
    if kind == "down" or (kind in ("stop", "kill") and dice.chance(0.8)):
        verbs: dict[str, float] = (
            {"up": 4, "run": 1} if kind == "down" else {"up": 4, "start": 4, "restart": 1}
        )
        steps.append(command(dice, current, dice.weighted(verbs)))
    return steps


def generate(seed: int) -> Case:
    dice = Dice(seed)
    current = project(dice)
    case = Case(current, ())
    length = dice.randint(4, 5)
    while sum(not isinstance(step, Edit) for step in case.steps) < length:
        steps = episode(dice, current) if case.steps else [command(dice, current, "up")]
        longer = replace(case, steps=(*case.steps, *steps))
        if is_sound(longer):
            case = longer
            for step in steps:
                current = current.edited(step) if isinstance(step, Edit) else current
    return case


def without(case: Case, keys: list[str]) -> Case:
    """The same case, without some of the `OPTIONAL_KEYS`."""

    def kept(entries: tuple[Mount, ...]) -> tuple[Mount, ...]:
        return tuple(
            mount for mount in entries if "driver_opts" not in keys or mount.kind not in ("memory", "device")
        )

    services = tuple(
        replace(
            service,
            hooks=tuple(hook for hook in service.hooks if hook not in keys),
            volumes_from="" if "volumes_from" in keys else service.volumes_from,
            network_from="" if "network_mode" in keys else service.network_from,
            mounts=kept(service.mounts),
        )
        for service in case.project.all_services
    )
    steps = tuple(
        replace(step, value=kept(step.value)) if isinstance(step, Edit) and step.field == "mounts" else step
        for step in case.steps
    )
    return Case(Project(services), steps)
