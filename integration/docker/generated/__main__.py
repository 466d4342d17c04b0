"""Compares a range of seeds, and prints each case that differs. Exits with 1 if there is one."""

import argparse
import asyncio
import shlex
import sys
import textwrap
from dataclasses import replace
from functools import partial
from pathlib import Path

from . import images, name_server
from .case import Case
from .files import compose_files
from .generate import OPTIONAL_KEYS, generate, without
from .observe import Unobservable
from .play import Difference, record, replay
from .shrink import shrink
from .stage import Engine, Setting

# While a case shrinks, most attempts end by a timeout.
SHRINKING_PATIENCE = 15


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=int, nargs="+")
    parser.add_argument("--docker", nargs=2, metavar=("HOST", "COMMAND"), required=True)
    parser.add_argument("--tepui", nargs=2, metavar=("AGENT,...", "COMMAND"), required=True, action="append")
    parser.add_argument("--registry", required=True, help="ADDRESS:PORT, on this host")
    parser.add_argument("--directory", type=Path, required=True, help="an empty one that all hosts see")
    parser.add_argument(
        "--patience", type=float, default=60, help="seconds to wait for the effects of a step"
    )
    parser.add_argument("--parallel", type=int, default=4, help="cases at a time")
    parser.add_argument("--shrink", type=float, default=300, help="seconds to spend on shrinking")
    parser.add_argument("--without", choices=OPTIONAL_KEYS, action="append", default=[])
    return parser.parse_args()


def report(case: Case, difference: Difference) -> str:
    files = [f"# {path}\n{text}" for path, text in compose_files(case.project).items()]
    habits = [
        f"{service.name} is one-shot, and fails {service.failures} times in each step\n"
        for service in case.project.all_services
        if service.is_one_shot
    ]
    habits += [f"{service.name} is slow\n" for service in case.project.all_services if service.is_slow]
    steps = [f"{entry.step}\n" for entry in difference.records]
    values = [
        f"{subject}\n    Docker: {theirs or '-'}\n    tepui:  {ours or '-'}\n"
        for subject, (theirs, ours) in difference.values().items()
    ]
    sections = {
        "files": files,
        "containers": habits,
        "steps": steps,
        f"difference after the last step, on {difference.engine.name}": values,
        "output of tepui": [difference.output],
    }
    return "".join(
        f"{name}:\n{textwrap.indent(''.join(lines), '  ')}" for name, lines in sections.items() if lines
    )


class Comparison:
    def __init__(self, options: argparse.Namespace) -> None:
        address = options.registry.partition(":")[0]
        self.setting = Setting(options.registry, address, options.directory.resolve(), options.patience)
        self.docker = Engine("Docker", tuple(shlex.split(options.docker[1])), (options.docker[0],))
        self.clusters = [
            Engine(f"the agents {hosts}", tuple(shlex.split(command)), tuple(hosts.split(",")))
            for hosts, command in options.tepui
        ]
        self.options = options
        self.turns = asyncio.Semaphore(options.parallel)

    async def compare(self, case: Case, clusters: list[Engine], setting: Setting) -> Difference | None:
        async with self.turns:
            records = await record(setting, self.docker, case)
            differences = await asyncio.gather(
                *(replay(setting, cluster, case, records) for cluster in clusters)
            )
        return next(filter(None, differences), None)

    async def try_seed(self, seed: int) -> tuple[Case, Difference] | Unobservable | None:
        case = without(generate(seed), self.options.without)
        try:
            difference = await self.compare(case, self.clusters, self.setting)
        except Unobservable as error:
            print(f"=== seed {seed} could not be compared: {error}", flush=True)
            return error
        if difference is None:
            print(f"=== seed {seed} is the same", flush=True)
            return None
        print(f"=== seed {seed} differs\n{report(case, difference)}", flush=True)
        return case, difference

    async def print_shrunk(self, seed: int, case: Case, difference: Difference) -> None:
        setting = replace(self.setting, patience=min(self.setting.patience, SHRINKING_PATIENCE))
        compare = partial(self.compare, clusters=[difference.engine], setting=setting)
        shrunk = await shrink(case, difference, compare, self.options.shrink)
        print(f"=== seed {seed}, shrunk\n{report(*shrunk)}", flush=True)

    async def run(self) -> bool:
        name_server.start(self.setting.address)
        seeds = self.options.seeds
        outcomes = await asyncio.gather(*map(self.try_seed, seeds))
        failed = {seed: outcome for seed, outcome in zip(seeds, outcomes, strict=True) if outcome}
        found = [(seed, *outcome) for seed, outcome in failed.items() if isinstance(outcome, tuple)]
        if found and self.options.shrink:
            await self.print_shrunk(*found[0])
        print(f"=== {len(seeds) - len(failed)} of {len(seeds)} seeds are the same; others: {list(failed)}")
        return not failed


def main() -> None:
    options = arguments()
    images.push(options.registry)
    sys.exit(0 if asyncio.run(Comparison(options).run()) else 1)


if __name__ == "__main__":
    main()
