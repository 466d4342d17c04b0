"""Runs many scheduler drivers in one process, until stdin ends. Python 2.7.

Usage: many_drivers.py MASTER COUNT
Each driver registers and suppresses offers. For each line of input it reconciles a task of that name. Prints a line
whenever all drivers have had the same callback.
"""
import collections
import os
import sys
import threading

from mesos.interface import Scheduler, mesos_pb2
from mesos.scheduler import MesosSchedulerDriver

master, count = sys.argv[1], int(sys.argv[2])
lock, seen = threading.Lock(), collections.Counter()


def note(callback, needed=count):
    with lock:
        seen[callback] += 1
        if seen[callback] == needed:
            sys.stdout.write('0 %s\n' % callback)
            sys.stdout.flush()


class Idle(Scheduler):
    def registered(self, driver, framework, master):
        driver.suppressOffers()
        note('registered')

    def resourceOffers(self, driver, offers):
        for offer in offers:
            driver.declineOffer(offer.id)

    def statusUpdate(self, driver, status):
        note('statusUpdate ' + status.task_id.value)

    def error(self, driver, message):
        note('error ' + message, 1)


info = mesos_pb2.FrameworkInfo(user='root', name='one of many', hostname='localhost')
drivers = [MesosSchedulerDriver(Idle(), info, master) for _ in range(count)]
for driver in drivers:
    driver.start()
for line in iter(sys.stdin.readline, ''):
    status = mesos_pb2.TaskStatus(state=mesos_pb2.TASK_STAGING)
    status.task_id.value = line.strip()
    for driver in drivers:
        driver.reconcileTasks([status])
os._exit(0)
