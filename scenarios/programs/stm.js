// Increments a counter with stm() of npm's etcd3. After a lost response, the library sends the transaction again. Its
// compare fails because of the first attempt, so stm() runs the function a second time.
// With --fixed, the transaction also writes a marker, by which the second run recognizes the first one.
const { Etcd3 } = require("etcd3");

async function main() {
  const client = new Etcd3({ hosts: process.env.ETCDCTL_ENDPOINTS.split(",") });
  await client.stm().transact(async (tx) => {
    if (process.argv.includes("--fixed")) {
      if (await tx.get("done").string()) return;
      await tx.put("done").value("yes");
    }
    await tx.put("count").value((await tx.get("count").number() ?? 0) + 1);
  });
  const count = await client.get("count").number();
  console.log(`one increment gave ${count}`);
  process.exit(count === 1 ? 0 : 1);
}

main();
