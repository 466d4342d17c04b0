"""An executor that sends and takes the messages of libmesos' executor driver, which no package contains.

A task's data is a shell command; without data it runs until it is killed. The message 'exit N' ends the executor; any
other one comes back after 'echo:'.
If SSL_FILES names a CA, a certificate and a key, all connections have TLS.
"""
import os
import socket
import ssl
import struct
import subprocess
import sys
import threading
import time
import uuid

RUNNING, FINISHED, FAILED, KILLED = 1, 2, 3, 4


def varint(number):
    return bytes([number & 127 | 128]) + varint(number >> 7) if number > 127 else bytes([number])


def encode(*fields):
    """Pairs of a field's number and its value: bytes, an integer or a double."""
    out = b''
    for number, value in fields:
        if isinstance(value, bytes):
            out += varint(number << 3 | 2) + varint(len(value)) + value
        elif isinstance(value, float):
            out += varint(number << 3 | 1) + struct.pack('<d', value)
        else:
            out += varint(number << 3) + varint(value)
    return out


def decode(data):
    """The fields of a message that are bytes, by number."""
    fields, rest = {}, iter(data)

    def number(first):
        return first if first < 128 else first & 127 | number(next(rest)) << 7

    for first in rest:
        key = number(first)
        size = {1: 8, 5: 4}.get(key & 7) or number(next(rest))
        if key & 7:
            fields[key >> 3] = bytes(next(rest) for _ in range(size))
    return fields


def secured(connection, is_server):
    if 'SSL_FILES' not in os.environ:
        return connection
    ca, cert, key = os.environ['SSL_FILES'].split(',')
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
    context.load_verify_locations(ca)
    context.load_cert_chain(cert, key)
    return context.wrap_socket(connection, server_side=is_server)


def messages(connection):
    """Name, sender and body of each request."""
    stream = connection.makefile('rb')
    for line in stream:
        head = dict(header.decode().lower().strip().split(':', 1) for header in iter(stream.readline, b'\r\n'))
        body = stream.read(int(head.get('content-length', 0)))
        while 'transfer-encoding' in head:
            chunk = stream.read(int(stream.readline(), 16) + 2)[:-2]
            body += chunk
            if not chunk:
                break
        connection.sendall(b'HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n')
        yield line.split()[1].decode().rsplit('.', 1)[1], head['libprocess-from'].strip(), body


class Process:
    """Sends messages, and passes those that it gets to `handle`, one at a time."""

    def __init__(self, name, ip):
        self.server = socket.create_server((ip, 0))
        self.pid = '%s@%s:%d' % (name, *self.server.getsockname())
        self.lock = threading.RLock()

    def send(self, to, name, body):
        """Like a driver whose link has ended: on a new connection, without waiting for the response."""
        process, address = to.split('@')
        head = f'POST /{process}/{name} HTTP/1.1\r\nLibprocess-From: {self.pid}\r\nHost: \r\nTransfer-Encoding: chunked\r\n\r\n'
        with secured(socket.create_connection(address.split(':')), False) as connection:
            connection.sendall(head.encode() + b'%x\r\n%s\r\n0\r\n\r\n' % (len(body), body))
            if 'SSL_FILES' in os.environ:
                connection.recv(1)

    def serve(self, handle):
        def read(connection):
            for message in messages(secured(connection, True)):
                with self.lock:
                    handle(*message)

        while True:
            threading.Thread(target=read, args=(self.server.accept()[0],), daemon=True).start()


class Executor(Process):
    def __init__(self):
        super().__init__('executor(1)', os.environ['LIBPROCESS_IP'])
        self.agent = os.environ['MESOS_SLAVE_PID']
        ids = (encode((1, os.environ[f'MESOS_{kind}_ID'].encode())) for kind in ('SLAVE', 'FRAMEWORK', 'EXECUTOR'))
        self.agent_id, self.framework_id, self.executor_id = ids
        self.unacknowledged = {}
        # Tasks by the UUID of their TASK_RUNNING. Each update has its own connection, so a second one could overtake it.
        self.starting = {}

    def to_agent(self, name, *fields):
        try:
            self.send(self.agent, 'mesos.internal.' + name, encode(*fields))
        except OSError as error:
            print('lost', name, error, flush=True)

    def update(self, task, state):
        key, now = uuid.uuid4().bytes, time.time()
        status = encode((1, task), (2, state), (3, b'v0exec'), (5, self.agent_id), (6, now), (11, key))
        update = encode((1, self.framework_id), (2, self.executor_id), (3, self.agent_id), (4, status), (5, now), (6, key))
        with self.lock:
            self.unacknowledged[key] = update
            self.to_agent('StatusUpdateMessage', (1, update), (2, self.pid.encode()))
        return key

    def run(self, task):
        self.update(task[2], FAILED if subprocess.call(task[6], shell=True) else FINISHED)

    def handle(self, name, sender, body):
        print(name, flush=True)
        fields = decode(body)
        if name == 'RunTaskMessage':
            task = decode(fields[4])
            self.starting[self.update(task[2], RUNNING)] = task
        elif name == 'KillTaskMessage':
            self.update(fields[2], KILLED)
        elif name == 'StatusUpdateAcknowledgementMessage':
            self.unacknowledged.pop(fields[4], None)
            task = self.starting.pop(fields[4], {})
            if 6 in task:
                threading.Thread(target=self.run, args=(task,), daemon=True).start()
        elif name == 'FrameworkToExecutorMessage' and fields[4].startswith(b'exit '):
            os._exit(int(fields[4][5:]))
        elif name == 'FrameworkToExecutorMessage':
            ids = (1, self.agent_id), (2, self.framework_id), (3, self.executor_id)
            self.to_agent('ExecutorToFrameworkMessage', *ids, (4, b'echo:' + fields[4]))
        elif name == 'ReconnectExecutorMessage':
            self.agent = sender
            updates = [(4, update) for update in self.unacknowledged.values()]
            self.to_agent('ReregisterExecutorMessage', (1, self.executor_id), (2, self.framework_id), *updates)
        elif name == 'ShutdownExecutorMessage':
            os._exit(0)


def subscribe(master):
    """Subscribes as a scheduler, and prints the name of the first reply."""
    def print_name(name, sender, body):
        print(name, flush=True)
        os._exit(0)

    scheduler = Process('scheduler-1', '127.0.0.1')
    info = encode((1, b'root'), (2, b'with TLS'))
    call = encode((2, 1), (3, encode((1, info))))
    threading.Thread(target=scheduler.send, args=('master@' + master, 'mesos.scheduler.Call', call)).start()
    scheduler.serve(print_name)


if sys.argv[1:2] == ['--subscribe']:
    subscribe(sys.argv[2])
else:
    executor = Executor()
    executor.to_agent('RegisterExecutorMessage', (1, executor.framework_id), (2, executor.executor_id))
    executor.serve(executor.handle)
