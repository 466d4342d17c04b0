"""Records a case on Docker, and replays the record on tepui."""

from dataclasses import dataclass
from enum import Enum

from . import deliberate, observe
from .case import Case, Command, Edit, Project, Step
from .containers import Gone
from .observe import NO_ANSWER, Observation, Unobservable
from .stage import CLEANUP, Engine, Setting, Stage, staged

JOURNAL_TOPICS = ("runs", "starts", "ends", "order", "overlap", "left")


class Scope(Enum):
    """How much the files fix after a step. When a command fails, Docker gives up at a random point."""

    NOTHING = 0
    FAILURE = 1
    RUNNING = 2
    JOURNAL = 3
    EVERYTHING = 4


@dataclass(frozen=True)
class Record:
    step: Step
    scope: Scope
    result: Observation
    effects: Observation


@dataclass(frozen=True)
class Difference:
    engine: Engine
    # Docker's records, up to the one that differs.
    records: list[Record]
    seen: Observation
    output: str

    def values(self) -> dict[str, tuple[str | None, str | None]]:
        """Docker's and tepui's value of each subject that differs."""
        expected = self.records[-1].result | self.records[-1].effects
        pairs = {subject: (expected.get(subject), self.seen.get(subject)) for subject in expected | self.seen}
        return {subject: pair for subject, pair in sorted(pairs.items()) if pair[0] != pair[1]}


def topic(subject: str) -> str:
    return subject.partition(":")[0]


def journal(stage: Stage, step: Step, scope: Scope) -> Observation:
    """What can be observed without asking anybody."""
    if scope is Scope.FAILURE and isinstance(step, Command):
        return observe.forbidden_starts(stage.containers, step)
    if scope is Scope.RUNNING:
        return observe.running(stage.containers)
    return observe.running(stage.containers) | observe.history(stage.containers, step, stage.engine.is_docker)


def agrees(stage: Stage, states: list[tuple[str, str]]) -> bool:
    """Whether Docker has caught up with its containers, and has nothing further to start."""
    project = stage.containers.project
    state = {"": "running", "passing": "running healthy", "failing": "running unhealthy"}
    return sorted(states) == sorted(
        (c.service, state[project[c.service].health]) for c in stage.containers.running
    )


async def look(stage: Stage, step: Step, scope: Scope) -> tuple[Observation, bool]:
    """One observation, and whether the project was at rest during it."""
    containers = stage.containers
    changes = containers.changes
    seen = journal(stage, step, scope)
    is_at_rest = containers.is_idle()
    if scope is Scope.EVERYTHING or (stage.engine.is_docker and step != CLEANUP):
        states = await stage.states()
        if stage.engine.is_docker and not agrees(stage, states):
            return {"ps": str(states), **seen}, False

    if scope is Scope.EVERYTHING:
        seen |= observe.grouped((f"ps: {service}", state) for service, state in states)
        try:
            seen |= await stage.surroundings()
        except Gone:
            is_at_rest = False

    # Docker refuses what it doesn't allow, so a missing answer is only late.
    if stage.engine.is_docker and any(NO_ANSWER in value for value in seen.values()):
        return seen, False
    seen = {subject: value for subject, value in seen.items() if not observe.is_unreachable(value)}
    return seen, is_at_rest and changes == containers.changes


async def settle(stage: Stage, step: Step, scope: Scope, expected: Observation | None) -> Observation:
    """Waits until Docker has come to rest, or until tepui shows what Docker did."""
    if scope is Scope.NOTHING:
        return {}
    if scope is Scope.FAILURE:
        return journal(stage, step, scope)

    entries = {
        subject: value for subject, value in (expected or {}).items() if topic(subject) in JOURNAL_TOPICS
    }
    seen: Observation = {}

    async def is_promising() -> bool:
        return stage.containers.is_idle() and (expected is None or journal(stage, step, scope) == entries)

    async def has_settled() -> bool:
        nonlocal seen
        await stage.until(is_promising, longest_pause=0.1)
        seen, is_at_rest = await look(stage, step, scope)
        return is_at_rest and expected in (None, seen)

    if not await stage.until(has_settled) and expected in (None, seen):
        raise Unobservable(f"{stage.engine.name} doesn't come to rest after '{step}': {seen}\n{stage.output}")
    return seen


def recovery(project: Project, command: Command) -> list[tuple[Step, Scope]]:
    """The steps after a failed command. An `up` is repeated, after edits that end all failures."""
    edits = []
    for name, service in project.services.items():
        if service.failures:
            edits += [Edit(name, "failures", 0), Edit(name, "version", service.version + 1)]
        if service.health == "failing":
            edits.append(Edit(name, "health", "passing"))

    is_cured = any(edit.service in project.selection(command) for edit in edits)
    if command.verb != "up" or "--no-recreate" in command.flags or not is_cured:
        return [(CLEANUP, Scope.RUNNING)]
    return [*((edit, Scope.NOTHING) for edit in edits), (command, Scope.RUNNING), (CLEANUP, Scope.RUNNING)]


async def record(setting: Setting, docker: Engine, case: Case) -> list[Record]:
    plan = [(step, Scope.NOTHING if isinstance(step, Edit) else Scope.EVERYTHING) for step in case.steps]
    plan.append((CLEANUP, Scope.JOURNAL))
    records = []
    async with staged(setting, docker, case.project) as stage:
        while plan:
            step, scope = plan.pop(0)
            result = await stage.act(step)
            if isinstance(step, Command) and result["exit code"] != str(step.code):
                if scope is not Scope.EVERYTHING:
                    raise Unobservable(f"Docker fails:\n{stage.output}")
                scope, plan = Scope.FAILURE, recovery(stage.containers.project, step)
            records.append(Record(step, scope, result, await settle(stage, step, scope, None)))
    return records


async def replay(setting: Setting, engine: Engine, case: Case, records: list[Record]) -> Difference | None:
    async with staged(setting, engine, case.project) as stage:
        for index, expected in enumerate(records):
            printed = len(stage.output)
            result = await stage.act(expected.step)
            steps = [entry.step for entry in records[: index + 1]]
            output = stage.output[printed:]
            if result == {"exit code": "1"} and (
                deliberate.asks_for_move(steps, len(engine.hosts), output)
                or deliberate.asks_for_prune(steps, output)
            ):
                return None

            effects = expected.effects
            if result == expected.result:
                effects = await settle(stage, expected.step, expected.scope, expected.effects)
            if (result, effects) != (expected.result, expected.effects):
                return Difference(engine, records[: index + 1], result | effects, stage.output)
    return None
