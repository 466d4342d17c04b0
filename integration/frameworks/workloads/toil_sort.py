"""A Toil workflow that sorts numbers by splitting and merging files, one job for each step."""

import os
import random

from toil.common import Toil
from toil.job import Job

NEEDS = {"cores": 0.5, "memory": "300M", "disk": "20M"}


def read(job, file):
    with job.fileStore.readGlobalFileStream(file) as f:
        return [int(n) for n in f.read().split()]


def write(job, numbers):
    with job.fileStore.writeGlobalFileStream() as (f, file):
        f.write(" ".join(map(str, numbers)).encode())
    return file


def split(job, numbers):
    if len(numbers) <= 250:
        return write(job, sorted(numbers))
    half = len(numbers) // 2
    parts = [job.addChildJobFn(split, p, **NEEDS).rv() for p in (numbers[:half], numbers[half:])]
    return job.addFollowOnJobFn(merge, *parts, **NEEDS).rv()


def merge(job, a, b):
    return write(job, sorted(read(job, a) + read(job, b)))


def fails_once(job, marker):
    if not os.path.exists(marker):
        open(marker, "w").close()
        raise RuntimeError("the first attempt fails")


def start(job, numbers, marker):
    job.addChildJobFn(fails_once, marker, **NEEDS)
    return job.addFollowOnJobFn(read, job.addChildJobFn(split, numbers, **NEEDS).rv(), **NEEDS).rv()


if __name__ == "__main__":
    numbers = random.Random(1).sample(range(10**6), 1000)
    with Toil(Job.Runner.getDefaultArgumentParser().parse_args()) as toil:
        result = toil.start(Job.wrapJobFn(start, numbers, os.path.abspath("failed-once"), **NEEDS))
    assert result == sorted(numbers)
