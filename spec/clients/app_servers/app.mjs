// An application for app_servers.lua, with the routes of app.py: node app.mjs WORKERS HOST:PORT
import cluster from "node:cluster";
import { existsSync } from "node:fs";
import http from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "./kvclient.mjs";

const client = new Client();
await client.get("app/settings");

async function append({ key, word }) {
  const written = await client.update(key, value => `${value ?? key} ${word};`);
  return { worker: process.pid, written, read: (await client.get(key)).value };
}

function hold({ name, ttl, until_file }) {
  return client.lock(name, { ttl }, async lock => {
    while (!existsSync(until_file)) await sleep(50);
    return { token: lock.token, is_held: await lock.isHeld() };
  });
}

const ROUTES = { "/ready": () => ({}), "/append": append, "/hold": hold };

const [workers, address] = process.argv.slice(2);
if (cluster.isPrimary) {
  for (let i = 0; i < Number(workers); i++) cluster.fork();
} else {
  const [host, port] = address.split(":");
  http.createServer(async (request, response) => {
    response.end(JSON.stringify(await ROUTES[request.url](await json(request))));
  }).listen(Number(port), host);
}
