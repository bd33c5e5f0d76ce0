// Uses a node through the types that openapi-typescript has generated from its /openapi.json. See run.sh.
import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

declare const process: { argv: string[] };

function expect<T>(what: string, got: T, wanted: T): void {
  if (JSON.stringify(got) !== JSON.stringify(wanted)) throw new Error(`${what}: got ${JSON.stringify(got)}`);
  console.log(`ok: ${what}`);
}

// The media type selects the JSON form of the routes that also have a raw form or a stream.
const kv = createClient<paths, "application/json">({ baseUrl: process.argv[2] });

const body = { if: [{ key: "job/1", exists: false }], then: [{ put: "job/1", value: "wash" }, { get: "job/1" }] };
const txn = await kv.POST("/txn", { body });
if (txn.error) throw new Error(txn.error.err_msg);
expect("a transaction", txn.data.results?.[1].value, "wash");
expect("a false condition", (await kv.POST("/txn", { body })).error?.err_code, "condition_failed");

const page = await kv.GET("/kv", { params: { query: { prefix: "job/", keys_only: false } } });
if (page.error) throw new Error(page.error.err_msg);
expect("a listing", page.data.entries.map((entry) => [entry.key, entry.modified]), [["job/1", txn.data.index]]);

const watch = kv.GET("/watch", { params: { query: { prefix: "job/", after: txn.data.index, wait: "30s" } } });
await kv.PUT("/kv/{key}", { params: { path: { key: "job/2" }, query: { raw: false } }, body: { value: "dry" } });
const news = await watch;
if (news.error) throw new Error(news.error.err_msg);
expect("a watch", news.data.events[0].changes.map((change) => [change.op, change.value]), [["put", "dry"]]);
