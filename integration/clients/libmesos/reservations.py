"""A framework without RESERVATION_REFINEMENT that reserves a disk, creates a volume on it, and undoes both. Python 2.7.

Usage: reservations.py MASTER
Prints the resources of the offer before each step, and of the one after the last.
"""
import sys

from google.protobuf import text_format
from mesos.interface import Scheduler, mesos_pb2
from mesos.scheduler import MesosSchedulerDriver

DISK = 'name: "disk" type: SCALAR scalar { value: 100 } role: "web" reservation { principal: "fw" }'
VOLUME = DISK + ' disk { persistence { id: "v" principal: "fw" } volume { container_path: "data" mode: RW } }'
steps = [
    'type: RESERVE reserve { resources { %s } }' % DISK,
    'type: CREATE create { volumes { %s } }' % VOLUME,
    'type: DESTROY destroy { volumes { %s } }' % VOLUME,
    'type: UNRESERVE unreserve { resources { %s } }' % DISK,
]


def say(text):
    sys.stdout.write('0 %s\n' % text)
    sys.stdout.flush()


class Reserving(Scheduler):
    def resourceOffers(self, driver, offers):
        for resource in sorted(text_format.MessageToString(one, as_one_line=True) for one in offers[0].resources):
            say('%d steps left: %s' % (len(steps), resource))
        if not steps:
            return say('done')
        operation = text_format.Parse(steps.pop(0), mesos_pb2.Offer.Operation())
        driver.acceptOffers([offers[0].id], [operation], mesos_pb2.Filters(refuse_seconds=0))


info = mesos_pb2.FrameworkInfo(user='root', name='reserving', role='web', principal='fw')
MesosSchedulerDriver(Reserving(), info, sys.argv[1]).run()
