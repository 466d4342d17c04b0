"""Runs the master and an agent of Mesos itself in one process. Python 2.7.

Usage: local.py IP:PORT FOLDER [flag=value ...]
The package lacks the programs that start containers and commands; those in standin/ replace them.
"""
import os
import sys
import time

ip, port = sys.argv[1].split(':')
folder = os.path.abspath(sys.argv[2])
flags = {
    'work_dir': folder,
    'runtime_dir': folder + '/run',
    'launcher_dir': os.path.join(os.path.dirname(os.path.abspath(__file__)), 'standin'),
    # Any other launcher would create cgroups on the host.
    'launcher': 'posix',
    'isolation': 'posix/cpu,posix/mem',
    'systemd_enable_support': 'false',
    'allocation_interval': '50ms',
    'registration_backoff_factor': '10ms',
    'registry': 'in_memory',
}
flags.update(flag.split('=', 1) for flag in sys.argv[3:])
os.environ.update(('MESOS_' + name.upper(), value) for name, value in flags.items())
os.environ.update(LIBPROCESS_IP=ip, LIBPROCESS_PORT=port)

from mesos.interface import Scheduler, mesos_pb2
from mesos.scheduler import MesosSchedulerDriver

# A driver for the master 'local' starts the cluster when it is created, and keeps it as long as it exists.
driver = MesosSchedulerDriver(Scheduler(), mesos_pb2.FrameworkInfo(user='root', name='starter'), 'local')
while True:
    time.sleep(3600)
