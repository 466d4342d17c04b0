"""What the steps so far have done to a project, if all succeeded. It guides the choice of the next."""

from dataclasses import dataclass, replace

from .case import COMPLETED, Command, Crash, Edit, Project, Step


@dataclass(frozen=True)
class Situation:
    project: Project
    # The services that have containers.
    created: frozenset[str] = frozenset()
    # Those of them that no command has stopped.
    started: frozenset[str] = frozenset()
    # The services whose containers may be older than the files.
    edited: frozenset[str] = frozenset()
    # The services that are deployed as jobs: an active service waits for their end, or once did and they
    # never restart.
    jobs: frozenset[str] = frozenset()
    # The services that have crashed in some step, and may have stayed down.
    crashed: frozenset[str] = frozenset()

    def after(self, step: Step) -> "Situation":
        if isinstance(step, Edit):
            project = self.project.edited(step)
            is_change = project != self.project and step.field not in ("failures", "is_absent")
            return replace(
                self, project=project, edited=self.edited | {step.service} if is_change else self.edited
            )
        if isinstance(step, Crash):
            return replace(self, crashed=self.crashed | {step.service})
        if not isinstance(step, Command):
            return self

        selection = self.project.selection(step)
        named = set(step.services) or selection
        if step.verb in ("up", "run"):
            added = selection - named if step.verb == "run" else selection
            updated = set() if "--no-recreate" in step.flags else added
            staying = {
                name for name in self.jobs if name not in updated or self.project[name].restart == "no"
            }
            jobs = frozenset(staying | (added & self.project.awaited(self.project.active(step), [COMPLETED])))
            created, started = self.created | added, self.started | added
            return replace(self, created=created, started=started, edited=self.edited - updated, jobs=jobs)
        if step.verb in ("start", "restart"):
            reached = selection if step.verb == "start" else named
            return replace(self, started=self.started | (reached & self.created))
        if step.verb == "down":
            return replace(
                self, created=self.created - named, started=self.started - named, jobs=self.jobs - named
            )
        return replace(self, started=self.started - named)
