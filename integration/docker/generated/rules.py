"""Which cases have one right outcome: Compose accepts them, and no race of Docker's decides anything."""

from . import deliberate
from .case import (
    COMPLETED,
    ENDLESS_RESTARTS,
    HEALTHY,
    LINKED,
    Case,
    Command,
    Edit,
    Illness,
    Project,
    Service,
    Step,
)
from .situation import Situation


def is_sound_service(project: Project, service: Service) -> bool:
    for edge in service.edges:
        if edge.service not in project.services:
            return False
        target = project[edge.service]
        if edge.condition == HEALTHY and not target.health:
            return False
        if edge.condition == COMPLETED and not target.is_one_shot:
            return False
        if edge.required and target.has_profile and not service.has_profile:
            return False
        # Docker refuses a link to a container that has already exited.
        if edge.condition == LINKED and target.is_one_shot:
            return False

    if service.network_from:
        owner = project[service.network_from]
        has_network_keys = service.networks or service.has_port
        # A `depends_on` for the owner would replace the implied one, which orders their restarts.
        has_links = any(e.condition == LINKED or e.service == owner.name for e in service.dependencies)
        if has_network_keys or has_links or owner.is_one_shot or owner.replicas != 1 or owner.network_from:
            return False
    if service.volumes_from:
        # Docker fails to copy a tmpfs.
        has_tmpfs = any(mount.kind == "tmpfs" for mount in project.mounts(service.volumes_from))
        if has_tmpfs or project[service.volumes_from].replicas != 1:
            return False
    # A container reports through a network that has a way out.
    if service.networks == ("inner",):
        return False
    if service.has_port and service.replicas > 1:
        return False
    if service.is_one_shot:
        is_plain = not (service.health or service.hooks or service.has_port) and service.replicas == 1
        # Its tmpfs volume would last or not, depending on whether another container has mounted it by then.
        has_memory = any(mount.kind == "memory" for mount in project.mounts(service.name))
        return is_plain and not has_memory and service.restart not in ENDLESS_RESTARTS
    return service.failures == 0


def is_sound_project(project: Project) -> bool:
    services = project.services.values()
    # The same holds for a tmpfs volume whose containers restart at the same time.
    sharers = sum(s.replicas for s in services for mount in project.mounts(s.name) if mount.kind == "memory")
    if any(service.is_absent and service.network_from for service in project.all_services):
        return False
    if deliberate.has_varying_policy(project):
        return False

    has_active = any(not service.has_profile for service in services)
    return has_active and sharers <= 1 and all(is_sound_service(project, service) for service in services)


def is_sound_command(project: Project, command: Command) -> bool:
    if not set(command.services) <= set(project.services):
        return False
    if command.verb == "run" and len(command.services) != 1:
        return False
    if "--no-deps" in command.flags and not command.services:
        return False
    if {"--force-recreate", "--no-recreate"} <= set(command.flags):
        return False

    selection = project.selection(command)
    if "--wait" in command.flags:
        # Docker fails if it happens to look after such a service has exited.
        one_shots = {name for name in selection if project[name].is_one_shot}
        return one_shots <= project.awaited(selection, [COMPLETED])
    return True


def lacks_lender(situation: Situation, command: Command) -> bool:
    """Whether `volumes_from` names a service that has no container, which Docker refuses."""
    selection = situation.project.selection(command) if command.verb in ("up", "run") else set()
    lenders = {situation.project[name].volumes_from for name in selection} - {""}
    return not lenders <= selection | situation.created


def strands_container(situation: Situation, command: Command) -> bool:
    """Whether `down` removes the network of a stopped container, which Docker then fails to start."""
    after = situation.after(command)
    running = {name for name in after.started - after.crashed if not after.project[name].is_one_shot}
    needed, kept = (
        {network for name in names for network in after.project[name].networks or ("default",)}
        for names in (after.created, running)
    )
    return command.verb == "down" and not needed <= kept


def is_sound_step(situation: Situation, step: Step) -> bool:
    project = situation.project
    if isinstance(step, Command):
        return (
            is_sound_command(project, step)
            and not lacks_lender(situation, step)
            and not strands_container(situation, step)
        )
    if all(service.name != step.service for service in project.all_services):
        return False
    if isinstance(step, Edit):
        return is_sound_project(project.edited(step))

    service = project[step.service]
    is_possible = service.health == "passing" if isinstance(step, Illness) else not service.is_one_shot
    return is_possible and step.service in situation.started


def is_sound(case: Case) -> bool:
    if not is_sound_project(case.project):
        return False

    situation = Situation(case.project)
    for step in case.steps:
        if not is_sound_step(situation, step) or not deliberate.is_comparable(situation, step):
            return False
        situation = situation.after(step)
    return True
