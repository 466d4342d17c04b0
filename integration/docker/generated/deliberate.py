"""How the comparison allows for the deliberate differences. Each function names its row of the list.

Where it can, it asks Docker for what tepui does on purpose, so that everything is still compared.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from .case import COMPLETED, ENDLESS_RESTARTS, SHARED_MOUNTS, Command, Crash, Edit, Project, Service, Step
from .containers import Container, Entry
from .situation import Situation

Function = TypeVar("Function")

LIST = Path(__file__).parent.parent / "differences.txt"


def listed_as(subject: str) -> Callable[[Function], Function]:
    assert f"\n| {subject} | " in LIST.read_text(), f"{LIST} has no row for {subject}"
    return lambda function: function


def servers_without_policy(project: Project, dependents: Iterable[Service]) -> set[str]:
    jobs = project.jobs()
    needed = {edge.service for s in dependents if s.name not in jobs for edge in s.edges}
    servers = (s for s in project.all_services if s.has_port or s.health or s.name in needed)
    return {service.name for service in servers if not service.restart} - jobs


@listed_as("`restart`")
def project_for_docker(project: Project) -> Project:
    for name in sorted(servers_without_policy(project, project.all_services)):
        project = project.edited(Edit(name, "restart", "on-failure"))
    return project


@listed_as("`restart`")
def has_varying_policy(project: Project) -> bool:
    """Whether a service is a server only while a dependent is in the files, or in an active profile."""
    constant = (service for service in project.services.values() if not service.has_profile)
    return servers_without_policy(project, constant) != servers_without_policy(project, project.all_services)


@listed_as("`restart`")
def fails_before_dependents(situation: Situation) -> bool:
    """Whether a failing service is no server yet, since none of its dependents is deployed."""
    project = situation.project
    deployed = (service for service in project.all_services if service.name in situation.created)
    early = servers_without_policy(project, project.all_services) - servers_without_policy(project, deployed)
    return any(project[name].failures for name in early & situation.started)


@listed_as("`restart`")
def repeats_policy(project: Project, edit: Edit) -> bool:
    """Whether an edit only spells a restart policy differently, or spells out the default."""
    if edit.field != "restart" or project[edit.service].restart == edit.value:
        return False

    policies = {
        project_for_docker(version)[edit.service].restart for version in (project, project.edited(edit))
    }
    return len(policies) == 1 or policies <= set(ENDLESS_RESTARTS)


@listed_as("hooks")
def with_skipped_hooks(project: Project, step: Step, journal: list[Entry]) -> list[Entry]:
    """Docker's journal, with the hooks that Compose doesn't run in this kind of step."""
    verb = step.verb if isinstance(step, Command) else "crash"
    skipped = {"up": ["pre_stop"], "restart": ["post_start", "pre_stop"], "crash": ["post_start"]}.get(
        verb, []
    )
    entries = [entry for entry in journal if entry.container.role not in skipped]
    for entry in journal:
        service = project[entry.container.service]
        hook = {"started": "post_start", "terminated": "pre_stop"}.get(entry.event, "")
        # Compose reads the hooks from the files, which lack those of an orphan.
        is_skipped = hook in skipped or service.is_absent
        if entry.container.role == "service" and is_skipped and hook in service.hooks:
            entries.append(Entry("started", replace(entry.container, role=hook)))
    return entries


@listed_as("one-shot services")
def skipped_on_docker(situation: Situation, step: Step, succeeded: set[str]) -> set[str]:
    """The one-shot services that Docker runs again, and that must leave no trace there."""
    if isinstance(step, Command) and step.verb in ("start", "restart"):
        return set(situation.jobs - set(step.services))
    if isinstance(step, Command) and step.verb == "run":
        finished = {name for name in succeeded & situation.started if not situation.project[name].has_port}
        # A service that only now becomes a migration runs on both.
        jobs = situation.after(step).jobs
        return (finished - jobs) | (situation.jobs & jobs)
    return set()


@listed_as("one-shot services")
def lasting_files(migrations: set[str], container: Container, lines: list[str]) -> list[str]:
    is_job = container.role == "service" and container.service in migrations
    fresh = tuple(
        f"{path}/log:" for path in ("/tmp", "/srv/anonymous", "/srv/declared", "/srv/project/modules")
    )
    return [line for line in lines if not (is_job and line.startswith(fresh))]


@listed_as("one-shot services")
def refills_anonymous_volume(situation: Situation, edit: Edit) -> bool:
    """Whether a migration gets another image, whose files Docker would keep out of its used volumes."""
    kinds = {mount.kind for mount in situation.project.mounts(edit.service)}
    return edit.field == "image" and edit.service in situation.jobs and bool(kinds & {"anonymous", "nested"})


@listed_as("`network_mode: service:NAME`")
def with_unreported_signals(project: Project, step: Step, journal: list[Entry]) -> list[Entry]:
    """Docker's journal. It may end the owner of a network first, so the others can't report their signal."""
    is_restart = isinstance(step, Command) and step.verb in ("restart", "up")
    entries = []
    for entry in journal:
        if not is_restart or not project[entry.container.service].network_from:
            entries.append(entry)
        elif entry.event in ("stopped", "killed"):
            entries += [replace(entry, event="terminated"), replace(entry, event="stopped")]
        elif entry.event != "terminated":
            entries.append(entry)
    return entries


@listed_as("updates")
def serves_during(project: Project, service: str, one_shot: str) -> bool:
    """Whether the old version of a service may run beside a one-shot service."""
    written = [
        {mount.kind for mount in project.mounts(name) if mount.kind in SHARED_MOUNTS and mount.option != "ro"}
        for name in (service, one_shot)
    ]
    waits = one_shot in project.awaited(project.with_dependencies([service]), [COMPLETED])
    return not (waits and written[0] & written[1])


@listed_as("`up`")
def failing_later(project: Project) -> set[str]:
    """The services that fail only after the command has ended, which would otherwise report that."""
    return {name for name, service in project.services.items() if service.failures} - project.jobs()


@listed_as("`up`")
def reports_failed_job(project: Project, command: Command) -> bool:
    """Whether the command runs a failing migration, but no service that waits for it."""
    selection = project.selection(command)
    named = set(command.services)
    touched = {"up": selection, "run": selection - named, "start": named, "restart": named}.get(
        command.verb, set()
    )
    awaited = project.awaited(selection, [COMPLETED]) if command.verb in ("up", "run") else set()
    return any(project[name].failures for name in (touched & project.jobs()) - awaited)


@listed_as("`run`")
def updates_dependencies(situation: Situation, command: Command) -> bool:
    dependencies = situation.project.selection(command) - set(command.services)
    return command.verb == "run" and bool(dependencies & situation.edited & situation.created)


@listed_as("`start`, `restart`")
def names_missing_service(situation: Situation, command: Command) -> bool:
    project = situation.project
    # Docker also checks the conditions of a service that has no container.
    needed = set(command.services) | project.awaited(project.selection(command))
    has_none = not project.selection(command) & situation.created
    return command.verb in ("start", "restart") and (has_none or not needed <= situation.created)


@listed_as("volumes")
def shares_private_tmpfs(project: Project, command: Command) -> bool:
    mounts = [mount for name in command.services for mount in project.mounts(name)]
    return command.verb == "run" and any(mount.kind == "memory" for mount in mounts)


@listed_as("volumes")
def asks_for_move(steps: list[Step], agents: int, output: str) -> bool:
    """Whether the output of the last step refuses to join data that an edit may have found on two agents."""
    has_edit = any(isinstance(step, Edit) and step.field in ("mounts", "is_absent") for step in steps)
    return agents > 1 and has_edit and "Bring them together with `tepui volume move" in output


@listed_as("volumes")
def asks_for_prune(steps: list[Step], output: str) -> bool:
    """Whether the output of the last step refuses to start a new service on the volume of an orphan."""
    has_orphan = any(isinstance(step, Edit) and step.field == "is_absent" and step.value for step in steps)
    return has_orphan and "which is no longer in the files; --prune stops that one first" in output


@listed_as("`network_mode: service:NAME`")
def parts_shared_network(situation: Situation, step: Step) -> bool:
    """Whether a step may end a service, but not those that share its network."""
    for service in situation.project.all_services:
        owner = service.network_from
        if not owner:
            continue
        if isinstance(step, Command):
            selection = situation.project.selection(step)
            named = set(step.services) or selection
            touched = selection if step.verb == "up" else named
            if step.verb not in ("run", "start") and owner in touched and service.name not in touched:
                return True
            # The owner restarts when the first container asks for its network.
            if step.verb == "run" and service.name in named - situation.created:
                return True
        elif isinstance(step, Crash) and step.service == owner:
            return True
    return False


@listed_as("`network_mode: service:NAME`")
def without_kept_files(project: Project, container: Container, lines: list[str]) -> list[str]:
    """Docker recreates a container when the owner of its network is."""
    return [
        line for line in lines if not (project[container.service].network_from and line.startswith("/tmp/"))
    ]


def renewed(situation: Situation, command: Command) -> set[str]:
    """The services that may get new containers."""
    selection = situation.project.selection(command) if command.verb in ("up", "run") else set()
    forced = (set(command.services) or selection) if "--force-recreate" in command.flags else set()
    recreated = (situation.edited | forced) & selection if "--no-recreate" not in command.flags else set()
    return (selection - situation.created) | recreated


@listed_as("`network_mode: service:NAME`")
def revives_old_guest(situation: Situation, command: Command) -> bool:
    """Whether a service may restart in its owner's new network before its own update reaches it."""
    project = situation.project
    for name, guest in project.services.items():
        if name in situation.started and guest.network_from in renewed(situation, command):
            needed = project.with_dependencies([name])
            has_hook = any("post_start" in project[other].hooks for other in needed - {name})
            if guest.replicas > 1 or has_hook or project.awaited(needed, [COMPLETED]):
                return True
    return False


@listed_as("`volumes_from`")
def recreates_borrower(situation: Situation, command: Command) -> bool:
    """Whether Docker may recreate a service only because the source of its volumes has a new container."""
    new = renewed(situation, command)
    return any(
        s.volumes_from in new and name in situation.created - new
        for name, s in situation.project.services.items()
    )


@listed_as("`volumes_from`")
def repeats_inherited_mount(situation: Situation, edit: Edit) -> bool:
    """Whether an edit of a borrower's mounts leaves it with the same ones."""
    before, after = (
        {mount.kind for mount in project.mounts(edit.service)}
        for project in (situation.project, situation.project.edited(edit))
    )
    return edit.field == "mounts" and bool(situation.project[edit.service].volumes_from) and before == after


def is_comparable(situation: Situation, step: Step) -> bool:
    """False if a deliberate difference would decide how the case goes on after this step."""
    if parts_shared_network(situation, step) or fails_before_dependents(situation.after(step)):
        return False
    if isinstance(step, Edit):
        return not (
            refills_anonymous_volume(situation, step)
            or repeats_inherited_mount(situation, step)
            or repeats_policy(situation.project, step)
        )
    return not isinstance(step, Command) or not (
        reports_failed_job(situation.project, step)
        or updates_dependencies(situation, step)
        or recreates_borrower(situation, step)
        or revives_old_guest(situation, step)
        or shares_private_tmpfs(situation.project, step)
        or names_missing_service(situation, step)
    )
