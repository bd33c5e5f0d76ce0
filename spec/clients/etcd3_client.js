// Uses npm's etcd3 at HOST:PORT. etcd_client.lua kills the leader, and then creates the file `killed`.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { existsSync } = require("node:fs");
const { setTimeout } = require("node:timers/promises");
const { Etcd3, EtcdLockFailedError } = require("etcd3");

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  const values = [];
  const watcher = await client.watch().prefix("/app/").create();
  watcher.on("put", (entry) => values.push(String(entry.value)));
  const lease = client.lease(60);
  await lease.put("/app/colour").value("red");
  await client.put("/app/state").value("bare");
  await client.lock("paint").ttl(60).do(async () => {
    console.log("holding the lock");
    while (!existsSync("killed")) await setTimeout(50);
    assert.deepEqual(await client.getAll().prefix("/app/").strings(), { "/app/colour": "red", "/app/state": "bare" });
    await assert.rejects(client.lock("paint").acquire(), EtcdLockFailedError);
    assert.equal((await lease.keepaliveOnce()).TTL, "60");
    await client.if("/app/state", "Value", "==", "bare").then(client.put("/app/state").value("painted")).commit();
  });
  assert.equal(await client.get("paint"), null);
  await Promise.all([once(watcher, "delete"), lease.revoke()]);
  assert.deepEqual(values, ["red", "bare", "painted"]);
  await watcher.cancel();
  client.close();
  console.log("done");
}

main();
