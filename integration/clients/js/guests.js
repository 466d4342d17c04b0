// Steady clients of ../python/guest_book.py over HTTPS. Usage: guests.js ADDRESS HOST CA_FILE [PATH]
// Each client sends one request at a time, never repeats one, and reports each result as a line of JSON. The status is 0
// if there was no complete response. With a path, there are only GETs and POSTs of that path.
"use strict";

const fs = require("fs");
const http2 = require("http2");
const https = require("https");
const { once } = require("events");
const { setTimeout: sleep } = require("timers/promises");

const PAUSE_MS = 50;
const [address, host, caFile, onlyPath] = process.argv.slice(2);
const tls = { host: address, servername: host, ca: fs.readFileSync(caFile) };

async function readText(stream) {
  let text = "";
  for await (const chunk of stream) text += chunk;
  return text;
}

function overHttp1(method, path) {
  const agent = new https.Agent({ keepAlive: true });
  return async body => {
    const request = https.request({ ...tls, agent, method, path, headers: { host } });
    const [response] = await once(request.end(method === "POST" ? body : undefined), "response");
    return { status: response.statusCode, text: await readText(response) };
  };
}

// All clients share this connection, which no restart of the app may close.
const session = http2.connect(`https://${address}`, tls);

function overHttp2(method, path) {
  return async body => {
    const headers = { ":method": method, ":path": path, ":authority": host };
    if (method === "POST") headers["content-length"] = body.length;
    const stream = session.request(headers);
    if (method === "POST") stream.end(body);
    const [response] = await once(stream, "response");
    return { status: response[":status"], text: await readText(stream) };
  };
}

// Opens a WebSocket and keeps it until it breaks. Its first result is the handshake's, and further ones are echoes.
function overWebSocket() {
  const headers = {
    host,
    connection: "Upgrade",
    upgrade: "websocket",
    "sec-websocket-version": 13,
    "sec-websocket-key": Buffer.alloc(16).toString("base64"),
  };
  let socket = null;
  let chunks = null;

  const connect = () =>
    new Promise((resolve, reject) => {
      const request = https.request({ ...tls, agent: false, path: "/socket", headers });
      request.on("upgrade", (response, upgraded) => {
        socket = upgraded.on("error", () => {});
        chunks = socket[Symbol.asyncIterator]();
        resolve({ status: response.statusCode, text: "" });
      });
      request.on("response", response => readText(response).then(text => resolve({ status: response.statusCode, text })));
      request.on("error", reject).end();
    });

  return async text => {
    if (!socket) return connect();
    // A final text frame, masked with zeros.
    socket.write(Buffer.concat([Buffer.from([0x81, 0x80 | text.length, 0, 0, 0, 0]), Buffer.from(text)]));
    const { value } = await chunks.next().catch(() => ({}));
    if (value?.subarray(2).toString() === text) return { status: 200, text };
    socket.destroy();
    socket = null;
    throw new Error("the WebSocket broke");
  };
}

const clients = {
  "get-1": overHttp1("GET", onlyPath ?? "/"),
  "get-2": overHttp2("GET", onlyPath ?? "/"),
  "post-1": overHttp1("POST", onlyPath ?? "/"),
  "post-2": overHttp2("POST", onlyPath ?? "/"),
};
if (!onlyPath) {
  clients["hold-1"] = overHttp1("POST", "/hold");
  clients["hold-2"] = overHttp2("POST", "/hold");
  clients.socket = overWebSocket();
}

Object.entries(clients).forEach(async ([client, send]) => {
  for (let number = 0; ; number++) {
    const id = `${client}.${number}`;
    const result = await send(id).catch(error => ({ status: 0, text: error.message }));
    console.log(JSON.stringify({ client, id, ...result }));
    await sleep(PAUSE_MS);
  }
});
