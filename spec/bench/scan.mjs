// Reads all keys with a prefix, for interfaces.lua: with the client, or by parsing the pages of plain HTTP requests.
//
//     node scan.mjs client|http HOST:PORT PREFIX EXPECTED_KEYS value|data
import { once } from "node:events";
import http from "node:http";

const [way, address, prefix, expected, field] = process.argv.slice(2);
let count = 0;
if (way === "client") {
  const { Client } = await import("../clients/kvclient.mjs");
  for await (const entry of new Client(address).scan(prefix)) if (entry[field] !== null) count++;
} else {
  const agent = new http.Agent({ keepAlive: true }), query = new URLSearchParams({ prefix, limit: "10000" });
  while (query.get("after") !== "") {
    const [response] = await once(http.get(`http://${address}/kv?${query}`, { agent }), "response"), chunks = [];
    await once(response.on("data", chunk => chunks.push(chunk)), "end");
    const page = JSON.parse(Buffer.concat(chunks));
    count += page.entries.length;
    query.set("after", page.next);
  }
}
if (count !== Number(expected)) throw new Error(`expected ${expected} keys, got ${count}`);
