"""A web server whose response depends only on the request. Usage: content_server.py ADDRESS PORT

The body describes the request, and `X-Backend` has the server's address. The query selects the rest:

| parameter | effect |
|---|---|
| `size` | pads the body to this many bytes |
| `type`, `status` | the content type and the status code |
| `gzip` | compresses the body |
| `cors` | allows this origin, and adds `Vary` |
| `chunked` | leaves out `Content-Length` |
"""

import gzip
import http.server
import socketserver
import sys
import urllib.parse

SHOWN_HEADERS = ["Authorization", "X-User", "X-Forwarded-Prefix"]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self) -> None:
        received = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        query = dict(urllib.parse.parse_qsl(self.path.partition("?")[2]))
        headers = {name: self.headers.get_all(name) for name in SHOWN_HEADERS}
        text = f"{self.command} {self.path} {headers} {received!r}"
        body = text.encode().ljust(int(query.get("size", 0)), b".")
        self.send_response(int(query.get("status", 200)))
        self.send_header("X-Backend", f"{sys.argv[1]}:{sys.argv[2]}")
        self.send_header("Content-Type", query.get("type", "text/plain"))
        if "cors" in query:
            self.send_header("Access-Control-Allow-Origin", query["cors"])
            self.send_header("Vary", "Cookie")
        if "gzip" in query:
            # Without compression it stays above a proxy's minimum size.
            body = gzip.compress(body, compresslevel=0)
            self.send_header("Content-Encoding", "gzip")
        if "chunked" in query:
            self.send_header("Transfer-Encoding", "chunked")
            body = b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)
        else:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_OPTIONS = do_POST = respond


class Server(socketserver.ThreadingTCPServer):
    # The server of `http.server` would look up its own name.
    allow_reuse_address = True
    daemon_threads = True


if __name__ == "__main__":
    Server((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
