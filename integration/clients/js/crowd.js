// Many clients that send one request each, on a connection of their own that stays open.
// Usage: crowd.js ADDRESS PORT HOST
// A command `{"kind": "get" | "form" | "upload", "count": N}` starts clients. Events are lines of JSON: `sent` once all of
// them have sent their request's head, and `response` with the status for each, which is 0 if the connection broke.
"use strict";

const http2 = require("http2");
const net = require("net");
const readline = require("readline");
const { once } = require("events");

// More at once could overflow the listener's queue.
const BATCH = 250;
// Forms are small enough to count as small bodies, and uploads exceed every buffer of the ingress.
const BODIES = { form: Buffer.alloc(60_000), upload: Buffer.alloc(16 << 20) };
const [address, port, host] = process.argv.slice(2);

const report = (event, more) => console.log(JSON.stringify({ event, ...more }));

function reportOnce(kind, status) {
  status.catch(() => 0).then(status => report("response", { kind, status }));
}

async function get() {
  const socket = net.connect(port, address);
  await once(socket, "connect");
  socket.write(`GET / HTTP/1.1\r\nHost: ${host}\r\n\r\n`);
  const status = new Promise((resolve, reject) => {
    socket.on("data", head => resolve(Number(head.toString().split(" ")[1])));
    socket.on("error", reject).on("close", reject);
  });
  reportOnce("get", status);
}

// Like a browser, it goes on sending its body after an early response.
async function post(kind) {
  const session = http2.connect(`http://${address}:${port}`, { maxSessionMemory: 100 });
  await once(session, "remoteSettings");
  session.on("error", () => {});
  const body = BODIES[kind];
  const stream = session.request({ ":method": "POST", ":authority": host, "content-length": body.length });
  const status = new Promise((resolve, reject) => {
    stream.on("response", headers => resolve(headers[":status"]));
    stream.on("error", reject).on("close", reject);
  });
  reportOnce(kind, status);
  stream.end(body);
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { kind, count } = JSON.parse(line);
    for (let started = 0; started < count; started += BATCH) {
      const length = Math.min(BATCH, count - started);
      await Promise.all(Array.from({ length }, () => (kind === "get" ? get() : post(kind))));
    }
    report("sent");
  }
}

main();
