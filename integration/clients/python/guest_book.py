"""A web app with SQLite, which can have only one replica. Usage: guest_book.py DATABASE PORT

Each response begins with the number of the app's run, which the database counts.

| request | effect |
|---|---|
| `POST /` | stores the body as an entry |
| `POST /hold` | stores it, and never responds |
| `POST /slow`, `GET /slow` | the same as for `/`, but responds after up to a second |
| `GET /entries` | lists the entries, one a line, each after the run that stored it |
| `GET /socket` | a WebSocket that returns each text |
| others | none |
"""

import os
import random
import signal
import sqlite3
import sys
import threading
import time

import web_server

# Like most apps, it runs for a while before its port is open.
STARTUP_SECONDS = 1

signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
lock = threading.Lock()
database = sqlite3.connect(sys.argv[1], isolation_level=None, check_same_thread=False)
database.executescript("""
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS runs (number INTEGER PRIMARY KEY);
    CREATE TABLE IF NOT EXISTS entries (run, text);
""")
run = database.execute("INSERT INTO runs DEFAULT VALUES").lastrowid
print("run", run, flush=True)


class Handler(web_server.Handler):
    def do_GET(self):
        if self.path == "/socket":
            self.return_texts()
            return
        if self.path == "/slow":
            time.sleep(random.random())
        lines = [str(run)]
        if self.path == "/entries":
            with lock:
                lines += [f"{number} {text}" for number, text in database.execute("SELECT * FROM entries")]
        self.respond("\n".join(lines).encode(), "text/plain")

    def do_POST(self):
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        with lock:
            database.execute("INSERT INTO entries VALUES (?, ?)", (run, body.decode()))
        if self.path == "/hold":
            threading.Event().wait()
        if self.path == "/slow":
            time.sleep(random.random())
        self.respond(str(run).encode(), "text/plain")


time.sleep(STARTUP_SECONDS)
web_server.Server(("", int(sys.argv[2])), Handler).serve_forever()
