"""The apps of the whole-system test. Usage: ledger_server.py web|db

Every response identifies the instance. With VERSION=broken its status is 500.
`POST /NUMBER` appends a line to `data/lines`, and responds once it is written.
"""

import fcntl
import http.server
import json
import os
import socketserver
import sys
from pathlib import Path

DATA = Path("data")
identity = {"app": sys.argv[1], "task": os.environ["MESOS_TASK_ID"], "version": os.environ.get("VERSION", "")}


def append(line: str) -> None:
    with (DATA / "lines").open("a") as lines:
        lines.write(line + "\n")


def open_volume() -> str:
    """Locks the volume until this process exits, and returns its name: the id of its first task."""
    try:
        fcntl.flock(os.open(DATA / "lock", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        append("second writer")
    name = DATA / "name"
    if not name.exists():
        (DATA / "name.new").write_text(identity["task"])
        (DATA / "name.new").rename(name)
    return name.read_text()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = json.dumps(identity).encode()
        self.send_response(500 if identity["version"] == "broken" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        append(self.path[1:])
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    if identity["app"] == "db":
        identity["volume"] = open_volume()
    Server(("", int(os.environ["PORT0"])), Handler).serve_forever()
