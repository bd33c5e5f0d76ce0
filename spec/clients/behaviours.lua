-- The behaviours of the clients, each with a program for every language to which it applies. They are run by
-- spec/support/client_programs.lua. `is_quick` rows belong to `make test`, `is_secure` rows get TLS and tokens, and
-- `option` is passed to the node. A row with the field `tls` always or never runs with TLS; the others run both ways.
return {
  -- ---- operations ----

  { "guards a write with the entry of a missing key", is_quick = true, python = [=[
    old = client.get("a")
    assert (old.key, old.value, old.data, old.modified, bool(old)) == ("a", None, None, 0, False) and old.index > 0
    assert client.put("a", "", if_unchanged=old) is True
    assert client.put("a", "x", if_unchanged=old) is False and client.delete("a", if_unchanged=old) is False
    new = client.get("a")
    assert new and new.value == "" and client.delete("a", if_unchanged=new) and client.delete("a")
    assert not client.get("a") and not client.txn([new], [])
  ]=], javascript = [=[
    const old = await client.get("a"), guard = { ifUnchanged: old };
    same([old.key, old.value, old.data, old.modified, old.index > 0], ["a", null, null, 0, true]);
    same(await client.put("a", "", guard), true);
    same([await client.put("a", "x", guard), await client.delete("a", guard)], [false, false]);
    const fresh = await client.get("a");
    same([fresh.value, await client.delete("a", { ifUnchanged: fresh }), await client.delete("a")], ["", true, true]);
    same([await value("a"), await client.txn([fresh], [])], [null, false]);
  ]=] },

  { "repeats an update if the missing key appears, and keeps its lease", is_quick = true, python = [=[
    def change(text):
        if text is None: client.put("a", "theirs", ttl=3600)
        return f"{text}+"
    assert client.update("a", change) == client.get("a").value == "theirs+"
    assert 3000000 < kv("GET", "/kv/a")["expires_in_ms"] <= 3600000
  ]=], javascript = [=[
    const stored = await client.update("a", async text => {
      if (text === null) await client.put("a", "theirs", { ttl: 3600 });
      return `${text}+`;
    });
    same([stored, await value("a")], ["theirs+", "theirs+"]);
    same(Math.ceil((await kv("GET", "/kv/a")).expires_in_ms / 600000), 6);
  ]=], lua = [=[
    local stored = client:update("a", function(text)
      if not text then client:put("a", "theirs", { ttl = "1h" }) end
      return tostring(text) .. "+"
    end)
    assert(stored.value == "theirs+" and client:get("a").value == "theirs+" and client:get("a").lease)
  ]=] },

  { "applies each concurrent update once", python = [=[
    together(20, lambda _: client.update("a", lambda text: (text or "") + "x"))
    assert client.get("a").value == "x" * 20
  ]=], javascript = [=[
    await together(20, () => client.update("a", text => (text ?? "") + "x"));
    same(await value("a"), "x".repeat(20));
  ]=], lua = [=[
    together(20, function() assert(client:update("a", function(text) return (text or "") .. "x" end).ok) end)
    assert(client:get("a").value == ("x"):rep(20))
  ]=] },

  { "adds within bounds, and applies all writes of a transaction or none", python = [=[
    assert [client.add("n"), client.add("n", -1, min=0), client.add("n", -1, min=0)] == [1, 0, None]
    assert client.add("n", max=0) is None and client.add("t", 2**60, ttl=3600) == 2**60 and kv("GET", "/kv/t")["lease"]
    fails("out_of_range", client.txn, [], [{"put": "a", "value": ""}, {"add": "n", "max": 0}])
    assert client.txn([{"key": "a", "exists": False}], ({"put": f"s/{i:03}", "value": "x"} for i in range(250)))
    assert [entry.key for entry in client.scan("s/")] == [f"s/{i:03}" for i in range(250)] and client.txn([], [])
    fails("not_a_number Error", client.add, "s/000")
  ]=], javascript = [=[
    same([await client.add("n"), await client.add("n", -1, { min: 0 })], [1, 0]);
    same([await client.add("n", { by: -1, min: 0 }), await client.add("n", { max: 0 })], [null, null]);
    assert(await client.add("t", 2 ** 53 - 1, { ttl: 3600 }) && (await kv("GET", "/kv/t")).lease);
    await fails("9007199254740993", () => client.add("t", 2));
    await fails("out_of_range", () => client.txn([], [{ put: "a", value: "" }, { add: "n", max: 0 }]));
    const keys = await together(250, i => `s/${100 + i}`);
    assert(await client.txn([{ key: "a", exists: false }], keys.map(put => ({ put, value: "x" }))));
    same([(await list(client.scan("s/"))).map(entry => entry.key), await client.txn([], [])], [keys, true]);
    await assert.rejects(client.add("s/100"), error => error instanceof ClientError && error.code === "not_a_number");
  ]=] },

  { "rejects empty arguments and unknown options", is_quick = true, python = [=[
    for empty in None, float("nan"):
        for name in "ttl", "if_unchanged", "tll": fails(name, client.put, "a", "x", **{name: empty})
        for name in "by", "min", "max", "ttl": fails(name, client.add, "a", **{name: empty})
        for name in "endpoints", "timeout", "retry_for": fails(name, Client, **{name: empty})
        for method in client.get, client.delete, client.add: fails("key", method, empty)
        fails("if_unchanged", client.delete, "a", if_unchanged=empty)
        fails("value", client.put, "a", empty)
        fails("value", client.update, "a", lambda _: empty)
        fails("prefix", list, client.scan(empty))
        fails("ttl", client.lock("a", ttl=empty).__enter__)
        fails("conditions", client.txn, [empty], [{"add": "a"}])
        fails("modified", client.txn, [{"key": "a", "exists": False, "modified": empty}], [{"add": "a"}])
        fails("lease", client.txn, [], [{"put": "a", "value": "", "lease": empty}])
    fails("if_unchanged", client.txn, [], [{"add": "a", "if_unchanged": 1}])
    fails("must not be empty", client.delete, "")
    fails("endpoints", Client, "")
    assert list(client.scan("")) == []
  ]=], javascript = [=[
    for (const empty of [null, undefined, NaN]) {
      for (const name of ["ttl", "ifUnchanged", "tll"]) await fails(name, () => client.put("a", "", { [name]: empty }));
      for (const name of ["by", "min", "max", "ttl", "to"]) await fails(name, () => client.add("a", { [name]: empty }));
      for (const method of ["get", "delete", "add"]) await fails("key", () => client[method](empty));
      await fails("by", () => client.add("a", empty));
      await fails("ifUnchanged", () => client.delete("a", { ifUnchanged: empty }));
      await fails("value", () => client.put("a", empty));
      await fails("value", () => client.update("a", () => empty));
      await fails("prefix", () => list(client.scan(empty)));
      await fails("ttl", () => client.lock("a", { ttl: empty }, () => {}));
      await fails("conditions", () => client.txn([empty], [{ add: "a" }]));
      await fails("modified", () => client.txn([{ key: "a", exists: false, modified: empty }], [{ add: "a" }]));
      await fails("lease", () => client.txn([], [{ put: "a", value: "", lease: empty }]));
    }
    await fails("ifUnchanged", () => client.txn([], [{ add: "a", ifUnchanged: 1 }]));
    await fails("Promise", () => client.put("a", "x", { ifUnchanged: client.get("a") }));
    await fails("unknown option", async () => client.put("a", "x", await client.get("a")));
    await fails("options", () => client.put("a", "x", 60));
    await fails("must not be empty", () => client.delete(""));
    for (const empty of ["", null, []]) await fails("endpoints", () => new Client(empty));
    await fails("retry_for", () => new Client({ retry_for: 1 }));
    same(await list(client.scan("")), []);
  ]=], lua = [=[
    fails("key", client.update, client, nil, tostring)
    fails("change", client.update, client, "a")
    fails("nil", client.update, client, "a", function() end)
    assert(#client:scan().entries == 0)
  ]=] },

  { "drops no guard that is inherited or follows the options", javascript = [=[
    const guard = { ifUnchanged: await client.get("a") }, headers = { "If-Match": '"1"' };
    await fails("too many", () => client.put("a", "x", { ttl: 50 }, guard));
    await fails("too many", () => client.delete("a", {}, guard));
    await fails("too many", () => client.update("a", () => "x", {}, guard));
    await fails("too many", () => client.txn([], [{ add: "a" }], {}, guard));
    await fails("too many", () => client.add("a", 1, { ttl: 50 }, { max: 0 }));
    for (const limit of [Object.create({ max: 0 }), new class { get max() { return 0; } }()]) {
      await fails("max", () => client.add("a", 1, limit));
      await fails("max", () => client.txn([], [Object.assign(limit, { add: "a" })]));
    }
    for (const send of [kv, client.request.bind(client)]) {
      for (const extra of [{ headers }, new Headers(headers), guard]) {
        await fails("too many", () => send("PUT", "/kv/a", { value: "x" }, {}, extra));
      }
      await fails("would be ignored", () => send("PUT", "/kv/a", { value: "x" }, { headers: { headers } }));
    }
    same(await value("a"), null);
  ]=] },

  { "accepts every key", python = [=[
    for key in "a?mode=b", "a?raw", "..", "/a//./", "add", "mget", " +%41#&\r\n", "\ufeff\U0001f600", "\xe4" * 2048:
        with client.lock(key): assert client.get(key)
        assert client.add(key) == 1 and client.put(key, key)
        entries = client.watch(key)
        assert next(entries).value == key
        assert client.update(key, lambda text: text + "!") == next(entries).value == key + "!"
        assert [entry.key for entry in client.scan(key)] == [key] and client.delete(key)
    assert list(client.scan("")) == []
  ]=], javascript = [=[
    for (const key of ["a?mode=b", "a?raw", "..", "/a//./", "add", " +%41#&\r\n", "\ufeff\u{1f600}", "__proto__"]) {
      assert(await client.lock(key, {}, () => value(key)));
      assert(await client.add(key) === 1 && await client.put(key, key));
      const entries = client.watch(key);
      same((await entries.next()).value.value, key);
      same(await client.update(key, text => text + "!"), (await entries.next()).value.value);
      same([(await list(client.scan(key))).map(entry => entry.key), await client.delete(key)], [[key], true]);
    }
    same(await list(client.scan("")), []);
  ]=], lua = [=[
    for _, key in ipairs { "a?mode=b", "..", "/a//./", "add", " +%41#&\r\n", "p/\0%FF" } do
      assert(client:lock(key, { fair = true })):release()
      assert(client:update(key, function() return "x" end).ok)
      assert(client:scan().entries[1].key == key and client:delete(key).deleted == 1)
    end
  ]=] },

  { "reads and updates a key that does not fit into a URL", option = "--max-key-bytes=65535", python = [=[
    for key in "\u20ac" * 4000, "\u20ac" * 21800:
        old = client.get(key)
        assert not old and old.index > 0 and client.put(key, "1", ttl=3600, if_unchanged=old)
        assert client.update(key, lambda text: text + "2") == client.get(key).value == "12"
        assert kv("POST", "/txn", {"then": [{"get": key}]})["results"][0]["lease"]
  ]=], javascript = [=[
    for (const key of ["\u20ac".repeat(4000), "\u20ac".repeat(21800)]) {
      const old = await client.get(key);
      assert(old.data === null && old.index > 0 && await client.put(key, "1", { ttl: 3600, ifUnchanged: old }));
      same([await client.update(key, text => text + "2"), await value(key)], ["12", "12"]);
      assert((await kv("POST", "/txn", { then: [{ get: key }] })).results[0].lease);
    }
  ]=] },

  { "keeps binary and large values intact", python = [=[
    for data in b"", "\0\u20ac".encode() * 262144, bytes(range(256)):
        assert client.put("a", data) and client.get("a").data == next(client.scan("a")).data == data
    fails("UnicodeDecodeError", client.update, "a", lambda _: "x")
    fails("surrogate", client.put, "a", "\ud800")
    assert client.txn([{"key": "a", "value": data}], [{"put": "a", "value": "\u20ac" * 100000}])
    assert client.get("a").value == "\u20ac" * 100000
  ]=], javascript = [=[
    const bytes = new Uint8Array([1, 255, 0, 2]).subarray(1, 3);
    for (const data of [Buffer.alloc(0), "\0\u20ac".repeat(262144), bytes]) {
      await client.put("a", data);
      for (const entry of [await client.get("a"), ...await list(client.scan("a"))]) same(entry.data, Buffer.from(data));
    }
    await fails("not UTF-8", () => client.update("a", () => "x"));
    await fails("surrogate", () => client.put("a", "\ud800".repeat(100000)));
    assert(await client.txn([{ key: "a", value: bytes }], []));
  ]=], lua = [=[
    for _ = 1, 2 do client:update("a", function(data) return (data or "") .. "\255\0" end) end
    assert(client:get("a").value == "\255\0\255\0")
  ]=] },

  { "fails at once for a value that is far too large", python = [=[
    patient = Client(retry_for=3600)
    fails("too_large", patient.put, "a", "x" * (70 << 20))
    fails("too_large", patient.request, "PUT", "/kv/a", bytes(200 << 20), raw=True)
    assert patient.put("a", "1")
  ]=], javascript = [=[
    const patient = new Client({ retryFor: 3600 });
    await fails("too_large", () => patient.put("a", "x".repeat(70 << 20)));
    await fails("too_large", () => patient.request("PUT", "/kv/a", Buffer.alloc(200 << 20), { raw: true }));
    assert(await patient.put("a", "1"));
  ]=] },

  { "does not reuse a connection whose upload it has stopped", tls = false, python = [=[
    server = socket.create_server(("127.0.0.1", 0))
    def serve(status, body):
        connection = server.accept()[0]
        connection.recv(1)
        connection.sendall(b"HTTP/1.1 %d \r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
                           % (status, len(body), body))
        while connection.recv(65536): pass
    threading.Thread(target=lambda: (serve(413, b'{"err_code":"too_large"}'), serve(200, b'{"value":"1"}')),
                     daemon=True).start()
    proxied = Client("127.0.0.1:%d" % server.getsockname()[1], retry_for=0)
    fails("too_large", proxied.request, "PUT", "/kv/a", bytes(50 << 20), raw=True)
    assert proxied.get("a").value == "1"
  ]=] },

  { "sends a text as base64 only if escapes would make the request too large", python = [=[
    relayed = Client(RELAY)
    assert relayed.txn([], [{"put": key, "value": "x" * 1000000} for key in "ab"]) and int(ask("count_bytes")) < 2001000
    assert relayed.txn([], [{"put": str(i), "value": "\0" * 60000} for i in range(30)])
    assert client.get("0").value == "\0" * 60000 and int(ask("count_bytes")) < 4500000
  ]=], javascript = [=[
    const relayed = new Client(RELAY);
    await relayed.txn([], ["a", "b"].map(put => ({ put, value: "x".repeat(1000000) })));
    assert(await ask("count_bytes") < 2001000);
    await relayed.txn([], await together(30, i => ({ put: String(i), value: "\0".repeat(60000) })));
    assert(await value("0") === "\0".repeat(60000) && await ask("count_bytes") < 4500000);
  ]=] },

  { "watches the latest entry, and yields nothing without a change", python = [=[
    entries = Client(RELAY).watch("a")
    assert next(entries).value is None
    for text in "12": client.put("a", text)
    assert next(entries).value == "2"
    threading.Timer(2.5, client.delete, ["a"]).start()  # after an empty poll
    assert next(entries).value is None
    threading.Timer(2.5, client.put, ["a", ""]).start()
    assert next(entries).value == "" and int(ask("count_requests")) < 100
  ]=], javascript = [=[
    const stop = new AbortController(), entries = new Client(RELAY).watch("a", { signal: stop.signal });
    const next = async () => (await entries.next()).value.value;
    same(await next(), null);
    for (const text of "12") await client.put("a", text);
    same(await next(), "2");
    setTimeout(() => client.delete("a"), 2500); // after an empty poll
    same(await next(), null);
    setTimeout(() => client.put("a", ""), 2500);
    same([await next(), await ask("count_requests") < 100], ["", true]);
    setTimeout(() => stop.abort(new Error("enough")));
    await fails("enough", next);
  ]=] },

  { "repeats the unchanged entry as a heartbeat", python = [=[
    entries = client.watch("a", heartbeat=True)
    assert not next(entries) and not next(entries)
    client.put("a", "1")
    assert next(entries) == next(entries) == client.get("a")
  ]=] },

  -- ---- locks ----

  { "excludes other holders and kvctl, and releases its lock after an exception", python = [=[
    def increment(_):
        with client.lock("lock", ttl=3600) as lock:
            assert ask("try_kvctl_lock") == "false" and lock.is_held(1800) and not lock.is_held(3600)
            assert client.put("tokens", f"{client.get('tokens').value or ''} {lock.token}", if_unchanged=lock)
        assert not lock.is_held() and not client.put("tokens", "", if_unchanged=lock)
        return lock.token
    assert sorted(together(4, increment)) == [int(token) for token in client.get("tokens").value.split()]
    fails("ZeroDivisionError", client.lock("lock", ttl=3600)(lambda: 1 / 0))
    assert ask("try_kvctl_lock") == "true"
  ]=], javascript = [=[
    const locks = await together(4, () => client.lock("lock", { ttl: 3600 }, async lock => {
      same([await ask("try_kvctl_lock"), lock.isHeld(1800), lock.isHeld(3600)], ["false", true, false]);
      await fails("TimeoutError", () => client.lock("lock", { signal: AbortSignal.timeout(50) }, assert.fail));
      assert(await client.put("tokens", `${await value("tokens") ?? ""} ${lock.token}`, { ifUnchanged: lock }));
      return lock;
    }));
    same([locks[0].isHeld(), await client.put("tokens", "", { ifUnchanged: locks[0] })], [false, false]);
    same(await value("tokens"), " " + locks.map(lock => lock.token).sort((a, b) => a - b).join(" "));
    await fails("mine", () => client.lock("lock", { ttl: 3600 }, () => assert.fail("mine")));
    same(await ask("try_kvctl_lock"), "true");
  ]=], lua = [=[
    local lock <close> = assert(client:lock("lock", { ttl = "1h" }))
    assert(ask "try_kvctl_lock" == "false")
  ]=] },

  { "tries a lock once, or waits for a limited time", is_quick = true, python = [=[
    with client.lock("lock", wait=0) as lock:
        for wait in 0, 0.05: fails("lock_taken", client.lock("lock", wait=wait).__enter__)
        assert client.txn([lock], [])
    for wrong in None, -1, float("nan"): fails("wait", client.lock("lock", wait=wrong).__enter__)
    client.put("lock", "", ttl=3600)
    threading.Thread(target=lambda: (until(lambda: kv("GET", "/status")["watchers"]), client.delete("lock"))).start()
    with client.lock("lock", wait=3600) as lock: assert lock.is_held()
  ]=] },

  { "gives up a lock that another client takes first, and keeps no lease", python = [=[
    class Overtaken(Client):
        def get(self, key):
            assert not client.get(key), "a second try"
            return (super().get(key), client.put(key, "theirs"))[0]
    fails("lock_taken", Overtaken().lock("lock", ttl=3600, wait=0).__enter__)
    assert client.get("lock").value == "theirs" and kv("GET", "/status")["leases"] == 0
  ]=] },

  { "lets neither a poll nor a pause outlast the wait for a lock", python = [=[
    kvclient._POLL_WAIT, kvclient._random.uniform = 600, lambda *_: 600
    class Overtaken(Client):
        def get(self, key): return (super().get(key), client.put(key, "theirs", ttl=3600))[0]
    for waiter in Overtaken(), client: fails("lock_taken", waiter.lock("lock", wait=1).__enter__)
  ]=] },

  { "learns that it has lost its lock", python = [=[
    def hold(ttl, action):
        with client.lock("lock", ttl=ttl) as lock: action(lock)
    def pause(lock):
        ask("pause_until_expiry")
        assert not lock.is_held() and not client.txn([lock], [{"add": "n"}])
    fails("lock_lost", hold, 1, pause)
    fails("lock_lost", hold, 3600, lambda _: client.delete("lock"))
    fails("ZeroDivisionError", hold, 3600, lambda _: client.delete("lock") / 0)
    fails("lock_lost", hold, 3600, lambda _: ask("replace_cluster"))
    client = Client()
    def overwrite(lock):
        client.put("lock", "x")
        until(lambda: not lock.is_held())
        assert not client.delete("lock", if_unchanged=lock)
    fails("lock_lost", hold, 2, overwrite)
    assert client.get("lock").value == "x"
  ]=], javascript = [=[
    await fails("lock_lost", () => client.lock("lock", { ttl: 1 }, async lock => {
      await ask("pause_until_expiry");
      same([lock.isHeld(), await client.txn([lock], [{ add: "n" }])], [false, false]);
    }));
    await fails("lock_lost", () => client.lock("lock", {}, () => client.delete("lock")));
    await fails("mine", () => client.lock("lock", {}, async () => await client.delete("lock") && assert.fail("mine")));
    await fails("lock_lost", () => client.lock("lock", { ttl: 2 }, async lock => {
      await client.put("lock", "x");
      await until(() => !lock.isHeld());
      same(await client.delete("lock", { ifUnchanged: lock }), false);
    }));
    same(await value("lock"), "x");
    await fails("lock_lost", () => client.lock("other", {}, () => ask("replace_cluster")));
  ]=] },

  { "does not write under a lock that has passed to another client unnoticed", python = [=[
    def hold():
        with client.lock("lock", ttl=3600) as old:
            client.delete("lock")
            with Client().lock("lock"): assert old.is_held() and not client.put("a", "x", if_unchanged=old)
    fails("lock_lost", hold)
  ]=], javascript = [=[
    await fails("lock_lost", () => client.lock("lock", { ttl: 3600 }, async old => {
      await client.delete("lock");
      const isWritten = await new Client().lock("lock", {}, () => client.put("a", "x", { ifUnchanged: old }));
      same([old.isHeld(), isWritten], [true, false]);
    }));
  ]=] },

  { "counts a renewal from its request", python = [=[
    ask("delay_responses")  # by 1.1 s, so the acquisition ends with a renewal
    with Client(RELAY).lock("lock", ttl=6) as lock: assert not lock.is_held(5)
  ]=], javascript = [=[
    await ask("delay_responses"); // by 1.1 s, so the acquisition ends with a renewal
    same(await new Client(RELAY).lock("lock", { ttl: 6 }, lock => lock.isHeld(5)), false);
  ]=] },

  { "warns once if it waits for a lock whose key never expires", python = [=[
    import logging
    seen = []
    logging.getLogger("kvclient").addFilter(lambda record: seen.append(record.getMessage()))
    client.put("lock", "", ttl=3600)
    waiter = threading.Thread(target=client.lock("lock")(lambda: None), daemon=True)
    waiter.start()
    for count in 0, 1, 1:
        until(lambda: kv("GET", "/status")["watchers"])
        assert len(seen) == count
        client.put("lock", "data")
    client.delete("lock")
    waiter.join()
    assert "never expires" in seen[0]
  ]=], javascript = [=[
    const seen = [], polling = () => until(async () => (await kv("GET", "/status")).watchers);
    console.warn = text => seen.push(text);
    await client.put("lock", "", { ttl: 3600 });
    const waiter = client.lock("lock", {}, () => {});
    for (const count of [0, 1, 1]) {
      await polling();
      same(seen.length, count);
      await client.put("lock", "data");
    }
    await client.delete("lock");
    await waiter;
    assert.match(seen[0], /never expires/);
  ]=] },

  { "gets a lock, and notices its deletion, if responses take over a third of the TTL", python = [=[
    ask("delay_responses")
    def hold():
        with Client(RELAY).lock("lock", ttl=3) as lock:
            client.delete("lock")
            until(lambda: not lock.is_held())
    fails("lock_lost", hold)
  ]=], javascript = [=[
    await ask("delay_responses");
    await fails("lock_lost", () => new Client(RELAY).lock("lock", { ttl: 3 }, async lock => {
      await client.delete("lock");
      await until(() => !lock.isHeld());
    }));
  ]=] },

  { "does not use a lock whose lease has ended before the response", python = [=[
    ask("hold_responses_from_put")
    threading.Thread(target=ask, args=["respond_after_expiry"]).start()
    with Client(RELAY, timeout=60).lock("lock", ttl=5) as lock: assert client.txn([lock], [])
  ]=], javascript = [=[
    await ask("hold_responses_from_put");
    ask("respond_after_expiry");
    assert(await new Client(RELAY, { timeout: 60 }).lock("lock", { ttl: 5 }, lock => client.txn([lock], [])));
  ]=] },

  { "leaves no lock behind if it gives up during the acquisition", python = [=[
    ask("hold_responses_from_put")
    signal.signal(signal.SIGUSR1, lambda *_: 1 / 0)
    def interrupt():
        until(lambda: client.get("lock"))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
    threading.Thread(target=interrupt).start()
    fails("ZeroDivisionError", Client(RELAY).lock("lock", ttl=3600).__enter__)
    until(lambda: not client.get("lock"))
  ]=], javascript = [=[
    await ask("hold_responses_from_put");
    const stop = new AbortController();
    until(() => value("lock")).then(() => stop.abort());
    await fails("AbortError", () => new Client(RELAY).lock("lock", { ttl: 3600, signal: stop.signal }, assert.fail));
    await until(async () => await value("lock") === null);
  ]=] },

  -- ---- failures ----

  { "applies no timed-out write after a later one, even in a full store", option = "--max-data-bytes=60000",
    python = [=[
    client.put("a", "first")
    fails("store_full", lambda: [client.put(f"fill/{i}", "") for i in range(10000)])
    ask("hang")
    both = Client([RELAY, NODE])
    fails("timeout", both.request, "DELETE", "/kv/a", timeout=1, retry_for=0)
    both.request("PUT", "/kv/a", {"value": "x"}, {"X-Client-Id": "", "X-Seq": ""})
    ask("deliver")
    assert client.get("a").value == "x"
  ]=], javascript = [=[
    await client.put("a", "first");
    await fails("store_full", async () => { for (let i = 0; i < 10000; i++) await client.put(`fill/${i}`, ""); });
    await ask("hang");
    const both = new Client([RELAY, NODE]);
    await together(3, () => fails("timeout", () => both.request("DELETE", "/kv/a", null, { timeout: 1, retryFor: 0 })));
    await both.update("a", () => "x");
    await ask("deliver");
    same(await value("a"), "x");
  ]=] },

  { "applies no write that got a 504 after a later one", python = [=[
    ask("hang_with_504")
    both = Client([RELAY, NODE], retry_for=0)
    fails("timeout", both.put, "a", "late")
    both.request("PUT", "/kv/a", {"value": "later"}, {"X-Client-Id": "", "X-Seq": ""})
    ask("deliver")
    assert client.get("a").value == "later"
  ]=], javascript = [=[
    await ask("hang_with_504");
    const both = new Client([RELAY, NODE], { retryFor: 0 });
    await fails("timeout", () => both.put("a", "late"));
    await both.request("PUT", "/kv/a", { value: "later" }, { headers: { "X-Client-Id": "", "X-Seq": "" } });
    await ask("deliver");
    same(await value("a"), "later");
  ]=] },

  { "keeps its time limits while it cancels timed-out writes, and continues with the next write", python = [=[
    ask("hang")
    slow, barrier = Client(RELAY, timeout=8, retry_for=0), threading.Barrier(5)
    together(5, lambda _: (barrier.wait(), fails("timeout", slow.put, "a", "late")))
    ask("resume"), ask("delay_responses_by_4s")
    fails("still cancelling", slow.put, "a", "refused")
    before = int(ask("count_requests"))
    slow.request("PUT", "/kv/a", {"value": "later"}, timeout=60)
    assert int(ask("count_requests")) <= before + 3
    ask("deliver")
    assert client.get("a").value == "later"
  ]=], javascript = [=[
    await ask("hang");
    const slow = new Client(RELAY, { timeout: 8, retryFor: 0 });
    await together(100, () => fails("timeout", () => slow.put("a", "late")));
    await ask("resume"), await ask("delay_responses_by_4s");
    await fails("still cancelling", () => slow.put("a", "refused"));
    const sent = await ask("count_requests") - 100;
    assert(sent > 20 && sent < 40, `${sent} cancellations in two round trips`);
    await together(4, () => slow.request("PUT", "/kv/a", { value: "later" }, { timeout: 60 }));
    assert(await ask("count_requests") < 250);
    await ask("deliver");
    same(await value("a"), "later");
  ]=] },

  { "pipelines the cancellations of many timed-out writes, and shares them among its threads", python = [=[
    ask("hang")
    slow, barrier = Client(RELAY, timeout=60, retry_for=0), threading.Barrier(150)
    def put(i): slow.request("PUT", f"/kv/late/{i}", {"value": ""}, timeout=8)
    together(150, lambda i: (barrier.wait(), fails("timeout", put, i)))
    assert ask("count_held") == "150"
    ask("resume"), ask("delay_responses")
    together(10, lambda i: slow.put(f"later/{i}", ""))
    assert int(ask("count_pipelined")) == 64 and int(ask("count_requests")) < 450
    ask("deliver")
    assert [entry.key for entry in client.scan("late")] == [f"later/{i}" for i in range(10)]
  ]=] },

  { "cancels each timed-out write although its pipeline is refused, closed and ignored", tls = false, python = [=[
    import http.server
    late, cancelled, faults, unsafe = set(), [], {3: "refuse", 6: "close", 9: "ignore"}, []
    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        def do_DELETE(self): late.add(self.headers["X-Client-Id"])
        def do_POST(self):
            is_write = b'"put"' in self.rfile.read(int(self.headers["Content-Length"]))
            fault = faults.pop(len(cancelled), None)
            if fault:
                if fault == "refuse": self.wfile.write(b"HTTP/1.1 503 \r\nContent-Length: 0\r\n\r\n")
                if fault != "close": self.rfile.read()
                self.close_connection = True
                return
            cancelled.append(self.headers["X-Client-Id"])
            if is_write: unsafe.append(late - set(cancelled))
            self.wfile.write(b"HTTP/1.1 200 \r\nContent-Type: application/json\r\nContent-Length: 18\r\n\r\n"
                             b'{"succeeded":true}')
    http.server.ThreadingHTTPServer.request_queue_size = 64
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    proxied, barrier = Client(f"127.0.0.1:{server.server_port}", timeout=3), threading.Barrier(20)
    together(20, lambda _: (barrier.wait(), fails("timeout", proxied.request, "DELETE", "/kv/a", retry_for=0)))
    assert proxied.put("a", "") and (len(late), faults, unsafe) == (20, {}, [set()])
  ]=] },

  { "passes on the program's own TimeoutError from a pipeline, and leaves its writes to the next one", python = [=[
    ask("hang")
    slow, barrier = Client(RELAY, timeout=60, retry_for=60), threading.Barrier(6)
    together(6, lambda _: (barrier.wait(), fails("timeout", slow.request, "DELETE", "/kv/a", timeout=2, retry_for=0)))
    ask("resume"), ask("delay_responses")
    pipeline, sizes = kvclient._pipeline, []
    def interrupted(connection, requests):
        sizes.append(len(requests))
        if len(sizes) == 1: raise TimeoutError("mine")
        yield from pipeline(connection, requests)
    kvclient._pipeline = interrupted
    fails("mine", slow.put, "a", "")
    assert slow.put("a", "") and sizes == [4, 3], sizes
  ]=] },

  { "trusts no response of a pipeline after a fork", python = [=[
    ask("hang")
    slow, barrier = Client(RELAY, timeout=60, retry_for=60), threading.Barrier(3)
    together(3, lambda _: (barrier.wait(), fails("timeout", slow.request, "DELETE", "/kv/a", timeout=2, retry_for=0)))
    ask("resume")
    before, pipeline = int(ask("count_requests")), kvclient._pipeline
    def forking(*given):
        for response in pipeline(*given):
            if os.fork(): os._exit(os.wait()[1] != 0)
            yield response
    kvclient._pipeline = forking
    slow.put("a", "")
    assert int(ask("count_requests")) == before + 4  # two cancellations, the second one again, and the write
  ]=] },

  { "sends a write although another task keeps abandoning its own", javascript = [=[
    await ask("delay_responses");
    const slow = new Client(RELAY, { retryFor: 20 });
    let isOver = false;
    const impatient = until(() => slow.put("b", "", { signal: AbortSignal.timeout(50) }).catch(() => isOver));
    await until(async () => await value("b") !== null);
    await sleep(100);
    await slow.put("a", "sent").finally(() => isOver = true);
    await impatient;
    same(await value("a"), "sent");
  ]=] },

  { "cancels timed-out writes at a node that has no room for further connections", tls = false, javascript = [=[
    let isUp = false, admitted = new Set();
    const { default: http } = await import("node:http");
    if (!http.globalAgent.keepAlive) http.globalAgent = new http.Agent({ keepAlive: true }); // as in Node.js 19
    const server = http.createServer((request, response) => {
      if (!isUp) return;
      if (admitted.size < 4) admitted.add(request.socket);
      if (!admitted.has(request.socket)) return response.writeHead(503, { Connection: "close" }).end();
      response.writeHead(200, { "Content-Type": "application/json" }).end('{"ok":true,"succeeded":true}');
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const crowded = new Client(`127.0.0.1:${server.address().port}`, { retryFor: 0 });
    await together(50, () => fails("timeout", () => crowded.request("DELETE", "/kv/a", null, { timeout: 1 })));
    isUp = true;
    same(await crowded.put("a", ""), true);
    server.close(), server.closeAllConnections();
  ]=] },

  { "leaves a node whose connection has ended, if no retry follows", python = [=[
    hasty = Client([RELAY, NODE], retry_for=0)
    hasty.get("a")
    ask("expire_connections")
    fails("timeout", hasty.get, "a")
    ask("hang")
    assert not hasty.get("a")
  ]=] },

  { "throws if Node.js refuses to send a request", javascript = [=[
    await fails("Trailers", () => kv("GET", "/kv/a", undefined, { headers: { Trailer: "x" }, retryFor: 0 }));
  ]=] },

  { "keeps its lock and its watch if its node hangs", python = [=[
    entries = Client([RELAY, NODE], timeout=3600).watch("a")
    next(entries)
    with Client([RELAY, NODE], timeout=3600).lock("lock", ttl=8) as lock:
        ask("hang")
        client.put("a", "1")
        client.put("timer", "", ttl=8)
        assert next(entries).value == "1"
        until(lambda: not client.get("timer"))
        assert client.txn([lock], [])
  ]=], javascript = [=[
    const entries = new Client([RELAY, NODE], { timeout: 3600 }).watch("a");
    await entries.next();
    await new Client([RELAY, NODE], { timeout: 3600 }).lock("lock", { ttl: 8 }, async lock => {
      await ask("hang");
      await client.put("a", "1");
      await client.put("timer", "", { ttl: 8 });
      same((await entries.next()).value.value, "1");
      await until(async () => await value("timer") === null);
      assert(await client.txn([lock], []));
    });
  ]=] },

  { "sends no new call to a hung node that a call has left", python = [=[
    ask("hang")
    both = Client([RELAY, NODE], timeout=3600)
    together(2, lambda _: both.request("GET", "/kv/a", timeout=0.5))
    together(8, lambda _: both.request("GET", "/watch", key="a", wait=0.1))
    assert ask("count_held") != "0"
  ]=], javascript = [=[
    await ask("hang");
    const both = new Client([RELAY, NODE], { timeout: 3600 });
    await together(2, () => both.request("GET", "/kv/a", null, { timeout: 0.5 }));
    await together(8, () => both.get("a"));
    assert(await ask("count_held") > 0);
  ]=], lua = [=[
    ask "hang"
    local both <close> = connect(RELAY .. "," .. NODE, 3600000)
    together(2, function() assert(both:get("a", { timeout_ms = 500 })) end)
    together(8, function() assert(both:get "a") end)
    assert(ask "count_held" ~= "0")
  ]=] },

  { "does not return to a hung node because another call fails at every node", python = [=[
    ask("hang")
    both = Client([RELAY, NODE], timeout=3600)
    together(2, lambda _: both.request("GET", "/kv/a", timeout=0.5))
    together(8, lambda _: both.request("GET", "/watch", key="a", wait=0.1))
    held, never = int(ask("count_held")), dict(read="stale", min_index=10**6, timeout=0.2)
    threading.Thread(target=both.request, args=("GET", "/kv/a"), kwargs=never, daemon=True).start()
    while int(ask("count_held")) < held + 2: both.get("a")
  ]=], javascript = [=[
    await ask("hang");
    const both = new Client([RELAY, NODE], { timeout: 3600 }), stop = new AbortController();
    await together(2, () => both.request("GET", "/kv/a", null, { timeout: 0.5 }));
    const held = Number(await ask("count_held"));
    const never = { read: "stale", min_index: 1e6, timeout: 0.2, signal: stop.signal };
    const failing = fails("AbortError", () => both.request("GET", "/kv/a", null, never));
    while (await ask("count_held") < held + 2) await both.get("a");
    stop.abort();
    await failing;
  ]=] },

  { "stays at a node that has closed an idle connection", python = [=[
    both = Client([RELAY, NODE])
    both.add("n")
    ask("expire_connections")
    assert [both.add("n"), both.add("n"), ask("count_requests")] == [2, 3, "3"]
  ]=], javascript = [=[
    const both = new Client([RELAY, NODE]);
    await both.add("n");
    await ask("expire_connections");
    same([await both.add("n"), await both.add("n"), await ask("count_requests")], [2, 3, "3"]);
  ]=] },

  { "applies no interrupted write after a later one, and leaves its node", python = [=[
    ask("hang")
    both = Client([RELAY, NODE], timeout=3600)
    def interrupt(*_):
        if ask("count_held") == "1":
            time.sleep(0.1)
            raise TimeoutError("timed out")
        signal.setitimer(signal.ITIMER_REAL, 0.1)
    signal.signal(signal.SIGALRM, interrupt)
    interrupt()
    fails("TimeoutError('timed out')", both.request, "DELETE", "/kv/a")
    # The watch takes the client id of the interrupted write, so the next write has another one.
    threading.Thread(target=lambda: both.request("GET", "/watch", key="b", wait=600), daemon=True).start()
    until(lambda: kv("GET", "/status")["watchers"])
    both.put("a", "later")
    ask("deliver")
    assert client.get("a").value == "later"
  ]=], javascript = [=[
    await ask("hang");
    const both = new Client([RELAY, NODE], { timeout: 3600 }), stop = new AbortController();
    const writes = together(3, () => fails("AbortError", () => both.put("a", "late", { signal: stop.signal })));
    await until(async () => await ask("count_held") === "3");
    await sleep(100);
    stop.abort();
    await both.put("a", "later");
    await writes;
    await ask("deliver");
    await fails("AbortError", () => kv("DELETE", "/kv/a", null, { signal: stop.signal }));
    same(await value("a"), "later");
  ]=], lua = [=[
    ask "hang"
    local both <close> = connect(RELAY .. "," .. NODE, 1000)
    local writer = task.spawn(both.put, both, "a", "late")
    repeat task.sleep(10) until ask "count_held" ~= "0"
    writer:cancel()
    assert(both:put("a", "later").ok)
    ask "deliver"
    assert(client:get("a").value == "later")
  ]=] },

  { "gives up after its retry time", python = [=[
    ask("hang")
    fails("timeout _Timeout", Client(RELAY, timeout=0.1, retry_for=0.3).get, "a")
  ]=], javascript = [=[
    await ask("hang");
    await fails("timeout Error", () => new Client(RELAY, { timeout: 0.1, retryFor: 0.3 }).get("a"));
  ]=] },

  { "waits only one timeout for the TLS handshake of a hung node", tls = false, javascript = [=[
    await ask("hang");
    const signal = AbortSignal.timeout(3900), hung = new Client(`https://${RELAY}`, { timeout: 2, retryFor: 0 });
    await fails("timed out", () => hung.get("a", { signal }));
  ]=] },

  { "shares no client id and no lock with a fork or a copy", is_quick = true, python = [=[
    import ctypes, pickle
    def add(own): return own.add("n"), kv("POST", "/kv/add", {"key": "n"})
    add(client)
    with client.lock("lock", ttl=3600) as lock:
        for fork in os.fork, ctypes.PyDLL(None).fork:  # the second one skips Python's hooks, as uWSGI does
            if fork() == 0:
                add(client)
                sys.exit(lock.is_held() or not client.txn([lock], []))
            assert os.wait()[1] == 0
            add(client)
    add(pickle.loads(pickle.dumps(client)))
    assert client.add("n") == 13
  ]=], javascript = [=[
    const { default: cluster } = await import("node:cluster");
    await client.add("n");
    if (cluster.isWorker) process.exit();
    await together(2, () => once(cluster.fork(), "exit"));
    same(await client.add("n"), 4);
  ]=] },

  { "keeps two clusters apart", python = [=[
    other = Client(ask("other_cluster"))
    fails("other_cluster", other.put, "a", "x", if_unchanged=client.get("a"))
    assert Client().put("a", "1", if_unchanged=client.get("a")) and other.put("a", "2")
    assert (client.get("a").value, other.get("a").value) == ("1", "2")
    ask("replace_cluster")
    fails("other_cluster", client.put, "a", "x")
    assert not Client().get("a")
  ]=], javascript = [=[
    const other = new Client(await ask("other_cluster")), guard = { ifUnchanged: await client.get("a") };
    await fails("other_cluster", () => other.put("a", "x", guard));
    await fails("other_cluster", () => client.lock("lock", {}, lock => other.txn([lock], [])));
    assert(await new Client().put("a", "1", guard) && await other.put("a", "2"));
    same([await value("a"), (await other.get("a")).value], ["1", "2"]);
    await ask("replace_cluster");
    await fails("other_cluster", () => client.put("a", "x"));
    same((await new Client().get("a")).value, null);
  ]=], lua = [=[
    local other <close> = connect(ask "other_cluster")
    assert(client:update("a", tostring).value == "nil" and other:update("a", tostring).value == "nil")
  ]=] },

  { "sends its requests through the global agent", javascript = [=[
    const { default: protocol } = await import(process.env.KVSERVER_CA ? "node:https" : "node:http"), hosts = [];
    protocol.globalAgent = new class extends protocol.Agent {
      createConnection(options) { return hosts.push(options.host), super.createConnection(options); }
    }();
    assert(await new Client(resolve([NODE])).put("a", "1"));
    same([await value("a"), hosts], ["1", ["nodes", NODE.split(":")[0] ] ]);
  ]=] },

  { "uses a rotated token, and does not keep retrying with a wrong CA", is_secure = true, python = [=[
    with client.lock("lock", ttl=3600):
        secret = [ask("rotate_token") for _ in range(2)][1]  # the second rotation revokes the first secret
        fails("unauthorized", client.add, "n")
        client.token = secret + "\n"
    assert client.add("n") == 1 and not client.get("lock")
    down = NODE.replace(":7001", ":7009")
    fails("untrusted", Client([NODE, down], ca=ask("wrong_ca"), retry_for=3600).get, "n")
  ]=], javascript = [=[
    await client.lock("lock", { ttl: 3600 }, async () => {
      await ask("rotate_token");
      const secret = await ask("rotate_token"); // the second rotation revokes the first secret
      await fails("unauthorized", () => client.add("n"));
      client.token = secret + "\n";
    });
    same([await client.add("n"), await value("lock")], [1, null]);
    const ca = await ask("wrong_ca"), down = NODE.replace(":7001", ":7009");
    await fails("untrusted", () => new Client([NODE, down], { ca, retryFor: 3600 }).get("n"));
  ]=] },

  { "does not turn TLS off for an empty CA, and shows no token in an error", tls = false, python = [=[
    assert not Client(ca=None, token=None).get("a")
    os.environ["KVSERVER_CA"] = "ca.pem"
    for empty in None, "": fails("ca=False", Client, ca=empty)
    for secret in "top\nsecret", "top\u2028secret":
        try: Client(ca=False, token=secret).get("a")
        except ValueError as error: assert "X-Token" in str(error) and "secret" not in repr(error)
        else: assert False
    assert not Client(ca=False).get("a")
  ]=], javascript = [=[
    await new Client({ ca: null, token: null }).get("a");
    process.env.KVSERVER_CA = "ca.pem";
    for (const ca of [null, ""]) await fails("ca: false", () => new Client({ ca }));
    await fails("ca.pem", () => new Client({ ca: undefined }));
    await assert.rejects(new Client({ ca: false, token: "top\nsecret" }).get("a"), error => !/secret/.test(error));
    await new Client({ ca: false }).get("a");
  ]=] },

  { "sends no token over a network in plain text, unless the endpoint says so", tls = false, python = [=[
    near = resolve(NODE)
    for far in near, "10.0.0.1:1", "[fe80::1]:1", "127.0.0.1.example:1", "localhost.example:1":
        fails(f"KVSERVER_CA or the option ca, or write the endpoint as http://{far}", Client, [NODE, far], token="t")
    for safe in "LocalHost:1", "127.9.9.9:1", "[::1]:1", "[0:0::1]:1", "https://" + near: Client(safe, token="t")
    assert Client("http://" + near, token="t").put("a", "1")
    late = Client(near)
    fails("without TLS", setattr, late, "token", "t")
    for name in "x-token", "Authorization", "X-Consul-Token", "Token", "Grpc-Metadata-Authorization":
        fails("without TLS", late.request, "DELETE", "/kv/a", None, {name: "t"})
    fails("without TLS", lambda: late.request("GET", "/v1/kv/a", token="t"))
    assert late.request("GET", "/kv/a", None, {"Authorization": "Basic dTpw"})["value"] == "1"
    os.environ.update(KVSERVER_TOKEN="t", KVSERVER_ENDPOINTS=near)
    fails("without TLS", kv, "DELETE", "/kv/a")
    assert Client(token=None).get("a").value == "1"
  ]=], javascript = [=[
    const near = resolve([NODE]), token = "t";
    for (const far of [near, "10.0.0.1:1", "[fe80::1]:1", "127.0.0.1.example:1", "localhost.example:1"]) {
      const advice = `KVSERVER_CA or the option ca, or write the endpoint as http://${far}`;
      await fails(advice, () => new Client([NODE, far], { token }));
    }
    new Client(["LocalHost:1", "127.9.9.9:1", "[::1]:1", "[0:0::1]:1", "https://" + near], { token });
    assert(await new Client("http://" + near, { token }).put("a", "1"));
    const late = new Client(near);
    for (const name of ["x-token", "Authorization", "X-Consul-Token", "Token", "Grpc-Metadata-Authorization"]) {
      await fails("without TLS", () => late.request("DELETE", "/kv/a", null, { headers: { [name]: token } }));
    }
    await fails("without TLS", () => late.request("GET", "/v1/kv/a", null, { token }));
    same((await late.request("GET", "/kv/a", null, { headers: { Authorization: "Basic dTpw" } })).value, "1");
    late.token = token;
    for (const call of [() => late.delete("a"), () => late.watch("a").next(), () => late.lock("b", {}, () => {})]) {
      await fails("without TLS", call);
    }
    Object.assign(process.env, { KVSERVER_TOKEN: token, KVSERVER_ENDPOINTS: near });
    await fails("without TLS", () => kv("DELETE", "/kv/a"));
    same((await new Client({ token: null }).get("a")).value, "1");
  ]=] },

  { "takes a token for any endpoint if it has a CA", tls = true, python = [=[
    assert Client("far.example:1", token="t").token == "t"
  ]=], javascript = [=[
    same(new Client("far.example:1", { token: "t" }).token, "t");
  ]=] },

  -- ---- scans ----

  { "scans one state, and fetches the rest only when the caller leaves the first page", python = [=[
    keys = [f's/{i:03}"next":' for i in range(300)]
    assert client.txn([], [{"put": key, "value": "x" * 30000, "ttl": "1h"} for key in keys[:50]])
    for key in keys[50:]: assert client.put(key, "x" * 60000, **({} if key == keys[-1] else {"ttl": 3600}))
    scan = Client(RELAY).scan("s/")
    entries = [next(scan) for _ in range(10)]
    assert ask("count_requests") == "1" and client.txn([], [{"delete": keys[-1]}, {"put": "s/new", "value": ""}])
    entries += [next(scan) for _ in range(91)]
    ask("hang")
    entries += scan
    assert [entry.key for entry in entries] == keys and {entry.index for entry in entries} == {entries[0].index}
    assert all(0 < entry.expires_in_ms <= 3600000 for entry in entries[:-1]) and entries[-1].expires_in_ms is None
  ]=], javascript = [=[
    const keys = await together(300, i => `s/${100 + i}"next":`), last = keys.at(-1), entries = [];
    for (const key of keys) assert(await client.put(key, "x".repeat(60000), key === last ? {} : { ttl: 3600 }));
    for await (const entry of new Client(RELAY).scan("s/")) {
      if (entries.push(entry) === 10) {
        same(await ask("count_requests"), "1");
        assert(await client.txn([], [{ delete: last }, { put: "s/new", value: "" }]));
      }
      if (entries.length === 101) await ask("hang");
    }
    same([entries.map(entry => entry.key), new Set(entries.map(entry => entry.index)).size], [keys, 1]);
    same(entries.pop().expires_in_ms, null);
    assert(entries.every(entry => entry.expires_in_ms > 0 && entry.expires_in_ms <= 3600000));
  ]=] },

  { "asks each node before a scan fails with compacted, and needs no history without a snapshot",
    option = "--watch-history-bytes=1048576", python = [=[
    assert client.txn([], [{"put": f"s/{i:03}", "value": "old"} for i in range(150)])
    scan, lazy = Client([NODE, RELAY]).scan("s/"), client.scan("s/", snapshot=False)
    assert next(scan) == next(lazy)
    for _ in range(40): assert client.put("s/149", "x" * 100000)
    assert client.put("s/149", "new") and list(lazy)[-1].value == "new"
    fails("compacted", list, scan)
    assert ask("count_requests") == "1"
    fails("snapshot", list, client.scan("s/", snapshot=None))
  ]=], javascript = [=[
    assert(await client.txn([], await together(150, i => ({ put: `s/${100 + i}`, value: "old" }))));
    const scan = new Client([NODE, RELAY]).scan("s/"), lazy = client.scan("s/", { snapshot: false });
    same((await scan.next()).value.key, (await lazy.next()).value.key);
    for (let i = 0; i < 40; i++) assert(await client.put("s/249", "x".repeat(100000)));
    same([await client.put("s/249", "new"), (await list(lazy)).at(-1).value], [true, "new"]);
    await fails("compacted", () => list(scan));
    same(await ask("count_requests"), "1");
    await fails("snapshot", () => list(client.scan("s/", { snapshot: null })));
  ]=] },

  { "doubles the pages of a scan without a snapshot, and reads none ahead", python = [=[
    keys = [f"s/{i:03}" for i in range(700)]
    assert client.request("POST", "/kv/mput", {"entries": [{"key": key, "value": ""} for key in keys]})["ok"]
    scan = Client(RELAY).scan("s/", snapshot=False)
    entries = [next(scan) for _ in range(100)]
    assert client.put("s/100", "new")
    entries += scan
    assert ([entry.key for entry in entries], entries[100].value, ask("count_requests")) == (keys, "new", "3")
  ]=], javascript = [=[
    const keys = await together(700, i => `s/${100 + i}`), entries = [];
    assert((await client.request("POST", "/kv/mput", { entries: keys.map(key => ({ key, value: "" })) })).ok);
    for await (const entry of new Client(RELAY).scan("s/", { snapshot: false })) {
      if (entries.push(entry) === 100) assert(await client.put("s/200", "new"));
    }
    same([entries.map(entry => entry.key), entries[100].value, await ask("count_requests")], [keys, "new", "3"]);
  ]=] },

  { "needs a temporary file only for a large scan, and leaves none behind", python = [=[
    import tempfile
    for i in range(200): assert client.put(f"s/{i:03}", "x" * 100000)
    def open_files(): return len(os.listdir("/proc/self/fd"))
    tempfile.tempdir, before, scan = tempfile.mkdtemp(dir="."), open_files(), client.scan("s/")
    assert [next(scan) for _ in range(150)] and (open_files(), os.listdir(tempfile.tempdir)) == (before + 1, [])
    del scan
    assert open_files() == before
    os.rmdir(tempfile.tempdir)
    fails("set TMPDIR to a writable directory with free space, or pass snapshot=False", list, client.scan("s/"))
    assert len(list(client.scan("s/0"))) == 100 and len(list(client.scan("s/", snapshot=False))) == 200
  ]=], javascript = [=[
    const fs = await import("node:fs"), directory = process.env.TMPDIR = fs.mkdtempSync("scan");
    const link = fd => fs.existsSync(`/proc/self/fd/${fd}`) ? fs.readlinkSync(`/proc/self/fd/${fd}`) : "";
    const openFiles = () => fs.readdirSync("/proc/self/fd").filter(fd => link(fd).includes(directory)).length;
    for (let i = 0; i < 200; i++) assert(await client.put(`s/${100 + i}`, "x".repeat(100000)));
    for (const aborts of [false, true]) {
      const stop = new AbortController(), scan = client.scan("s/", { signal: stop.signal });
      for (let i = 0; i < 150; i++) await scan.next();
      same([openFiles(), fs.readdirSync(directory).length], [1, 0]);
      stop.abort();
      await (aborts ? fails("AbortError", () => scan.next()) : scan.return());
      same(openFiles(), 0);
    }
    fs.rmdirSync(directory);
    await fails("set TMPDIR to a writable directory with free space", () => list(client.scan("s/")));
    same((await list(client.scan("s/1"))).length, 100);
    same((await list(client.scan("s/", { snapshot: false }))).length, 200);
  ]=] },

  { "reads each page of a scan back from its temporary file", python = [=[
    keys = [f"s/{i:02}" for i in range(28)]
    for key in keys: assert client.put(key, "x" * 900000)
    assert [entry.key for entry in client.scan("s/")] == keys
  ]=], javascript = [=[
    const keys = await together(28, i => `s/${10 + i}`);
    for (const key of keys) assert(await client.put(key, "x".repeat(900000)));
    same((await list(client.scan("s/"))).map(entry => entry.key), keys);
  ]=] },

  { "does not call a key permanent if an old node omits its remaining time", python = [=[
    assert client.txn([], [{"put": f"s/{i:03}", "value": "", "ttl": "1h"} for i in range(101)])
    encode = kvclient.urlencode
    kvclient.urlencode = lambda query: encode(query).replace("&remaining=True", "")
    fails("snapshot=False", getattr, list(client.scan("s/"))[100], "expires_in_ms")
    assert list(client.scan("s/", snapshot=False))[100].expires_in_ms > 0
  ]=], javascript = [=[
    assert(await client.txn([], await together(101, i => ({ put: `s/${100 + i}`, value: "", ttl: "1h" }))));
    const { set } = URLSearchParams.prototype;
    URLSearchParams.prototype.set = function (name, value) { if (name !== "remaining") set.call(this, name, value); };
    await fails("snapshot: false", async () => (await list(client.scan("s/")))[100].expires_in_ms);
    assert((await list(client.scan("s/", { snapshot: false })))[100].expires_in_ms > 0);
  ]=] },

  { "lets the event loop run while it yields entries that it has fetched ahead", javascript = [=[
    assert(await client.txn([], await together(250, i => ({ put: `s/${100 + i}`, value: "" }))));
    let hasRun = false;
    for await (const { key } of client.scan("s/")) if (key === "s/210") setImmediate(() => hasRun = true);
    assert(hasRun);
  ]=] },

  -- ---- the runtimes ----

  { "trusts an intermediate CA without its root", tls = true, python = [=[
    address, ca = ask("node_with_intermediate_ca").split(" ", 1)
    assert Client(address, ca=ca).put("a", "1")
  ]=], javascript = [=[
    const [address, ca] = (await ask("node_with_intermediate_ca")).split(" ");
    const put = () => new Client(address, { ca }).put("a", "1");
    if (process.versions.node.startsWith("18.")) await fails("untrusted", put);
    else assert(await put());
  ]=] },

  { "gives up at once at a node without TLS, but not if a handshake is cut off", tls = false, python = [=[
    fails("untrusted", Client("https://" + NODE, retry_for=3600).get, "a")
    server, attempts = socket.create_server(("127.0.0.1", 0)), []
    def cut_off():
        while len(attempts) < 6:
            with server.accept()[0] as connection:  # unread data causes a reset
                attempts.append(connection.recv(65536 if len(attempts) % 2 else 1))
        socket.getaddrinfo = lambda *_: sys.exit(0)
    threading.Thread(target=cut_off, daemon=True).start()
    Client("https://127.0.0.1:%d" % server.getsockname()[1], timeout=1).get("a")
  ]=], javascript = [=[
    await fails("untrusted", () => new Client("https://" + NODE, { retryFor: 3600 }).get("a"));
    let attempts = 0;
    const server = net.createServer(socket => socket.once("data", () => {
      if (++attempts === 6) process.exit(0);
      return attempts % 2 ? socket.end() : socket.resetAndDestroy();
    }));
    await once(server.listen(0, "127.0.0.1"), "listening");
    await new Client(`https://127.0.0.1:${server.address().port}`).get("a");
  ]=] },

  { "counts a suspension of the machine against a lock, but no step of the wall clock", python = [=[
    def hold():
        with client.lock("lock", ttl=600) as lock:
            wall, read = time.time, time.clock_gettime
            time.time = lambda: wall() + 600
            assert lock.is_held()
            time.clock_gettime = lambda clock: read(clock) + (600 if clock == time.CLOCK_BOOTTIME else 0)
    fails("lock_lost", hold)
  ]=], javascript = [=[
    const { default: os } = await import("node:os"), { syncBuiltinESMExports } = await import("node:module");
    await fails("lock_lost", () => client.lock("lock", { ttl: 600 }, lock => {
      const { now } = Date, { uptime } = os;
      Date.now = () => now() + 600000;
      assert(lock.isHeld());
      [Date.now, os.uptime] = [() => now() + 1200000, () => uptime() + 600];
      syncBuiltinESMExports();
    }));
  ]=] },

  { "gives each part of an upload its own timeout", tls = false, python = [=[
    sizes, send = [], socket.socket.sendall
    socket.socket.sendall = lambda self, data: sizes.append(len(data)) or send(self, data)
    assert client.put("a", "x" * 1000000) and sum(sizes) > 1000000 and max(sizes) <= 65536
  ]=] },

  { "gives each address of a name a second to connect, and names each failure", tls = false, javascript = [=[
    const { default: http } = await import("node:http"), times = [];
    http.globalAgent = new class extends http.Agent {
      createConnection(options) {
        return times.push(options.autoSelectFamilyAttemptTimeout), super.createConnection(options);
      }
    }();
    const closed = [await ask("closed_address"), await ask("closed_address")];
    await fails(`ECONNREFUSED ${closed[0]}`, () => new Client(resolve(closed), { retryFor: 0 }).get("a"));
    same(times.join(), "1000");
  ]=] },

  { "rejects a port beyond 65535", python = [=[
    fails("endpoints: expected", Client, "127.0.0.1:72536")
  ]=], javascript = [=[
    await fails("Invalid URL", () => new Client("127.0.0.1:72536"));
  ]=] },

  -- ---- bursts ----

  { "applies a burst of writes over few connections, and keeps its lock", tls = true, javascript = [=[
    const sums = await client.lock("lock", { ttl: 10 }, () => together(2000, () => client.add("n")));
    same([new Set(sums).size, await value("n")], [2000, "2000"]);
    assert((await kv("GET", "/status")).clients < 140);
  ]=] },

  { "starts the time limits of a call when it leaves the queue", javascript = [=[
    await ask("hang");
    const hung = new Client(RELAY, { timeout: 3600 }), stop = new AbortController();
    const first = together(128, () => fails("AbortError", () => hung.get("a", { signal: stop.signal })));
    const queued = hung.request("GET", "/kv/a", null, { timeout: 1, retryFor: 4 });
    await sleep(4000);
    await until(async () => await ask("count_held") >= 128);
    same(await ask("count_held"), "128");
    stop.abort();
    await first;
    await until(async () => await ask("count_held") >= 130);
    await ask("resume");
    same((await queued).err_code, "not_found");
  ]=] },

  { "delays no watch, lock, long poll or renewal behind a full queue", javascript = [=[
    const other = new Client(), stop = new AbortController(), { signal } = stop;
    const { lease } = await client.request("POST", "/leases", { ttl: "1h" });
    const endless = (path, options) => fails("AbortError", () => client.request("GET", path, null, options));
    const polls = together(128, () => endless("/watch", { key: "never", wait: 600, signal }));
    const { raft_index: index } = await client.request("PUT", "/kv/quiet", { value: "1" });
    const consulPolls = together(128, () => endless("/v1/kv/quiet", { index, timeout: 3600, signal }));
    await client.put("a", "1");
    const reads = together(128, () => endless("/kv/a", { read: "stale", min_index: 1e6, timeout: 3600, signal }));
    const queued = fails("AbortError", () => client.put("a", "queued", { signal }));
    const entries = client.watch("a");
    same((await entries.next()).value.value, "1");
    await other.put("a", "2");
    same((await entries.next()).value.value, "2");
    same((await client.request("GET", "/watch", null, { key: "a", wait: 0.01 })).events, []);
    assert((await client.request("POST", `/leases/${lease}/renew`)).ok);
    await client.lock("lock", { ttl: 3600 }, () => {});
    await fails("lock_lost", () => client.lock("lock", { ttl: 4 }, async lock => {
      await other.put("timer", "", { ttl: 4 });
      await until(async () => !(await other.get("timer")).data);
      assert(lock.isHeld() && await other.delete("lock"));
      await until(() => !lock.isHeld());
    }));
    stop.abort();
    await Promise.all([polls, consulPolls, reads, queued]);
    same(await value("a"), "2");
  ]=] },

  { "reads a long key for a watch, and undoes an acquisition, although the queue is full",
    option = "--max-key-bytes=65535", javascript = [=[
    const relayed = new Client(RELAY), [blocking, waiting] = await together(2, () => new AbortController());
    const never = { read: "stale", min_index: 1e6, timeout: 3600, signal: blocking.signal };
    const blockers = together(128, () => fails("AbortError", () => relayed.request("GET", "/kv/a", null, never)));
    same((await relayed.watch("\u20ac".repeat(21800)).next()).value.value, null);
    await ask("hold_responses_from_put");
    until(() => value("lock")).then(() => waiting.abort());
    await fails("AbortError", () => relayed.lock("lock", { ttl: 3600, signal: waiting.signal }, assert.fail));
    await until(async () => await value("lock") === null);
    blocking.abort();
    await blockers;
  ]=] },

  { "sends queued calls in order and unchanged, except those that were aborted", javascript = [=[
    const { getEventListeners } = await import("node:events");
    const [one, others, unwanted, unused] = await together(4, () => new AbortController());
    const never = { read: "stale", min_index: 1e6, timeout: 3600 }, body = { key: "n" };
    const block = ({ signal }) => fails("AbortError", () => client.request("GET", "/kv/a", null, { ...never, signal }));
    const blockers = together(128, i => block(i ? others : one));
    const aborted = together(50000, () => client.add("n", { signal: unwanted.signal }).catch(error => error));
    const sums = together(4, i => client.request("POST", "/kv/add", Object.assign(body, { by: 10 ** i }), {
      signal: unused.signal,
    }));
    same(getEventListeners(unwanted.signal, "abort").length, 1);
    unwanted.abort("unwanted");
    same(new Set(await aborted), new Set(["unwanted"]));
    one.abort();
    same((await sums).map(reply => reply.value), ["1", "11", "111", "1111"]);
    same([unwanted, unused].flatMap(each => getEventListeners(each.signal, "abort")), []);
    others.abort();
    await blockers;
  ]=] },

  { "does not send a write whose lock was lost in the queue", javascript = [=[
    const stop = new AbortController(), never = { read: "stale", min_index: 1e6, timeout: 3600, signal: stop.signal };
    await fails("lock_lost", () => client.lock("lock", { ttl: 60 }, async lock => {
      const blockers = together(128, () => fails("AbortError", () => client.request("GET", "/kv/a", null, never)));
      const queued = client.put("a", "x", { ifUnchanged: lock }), now = performance.now.bind(performance);
      // The lease expires for the client, but not yet for the node.
      Object.defineProperty(performance, "now", { value: () => now() + 60000 });
      stop.abort();
      await blockers;
      same([await queued, await value("a")], [false, null]);
    }));
  ]=] },

  -- ---- a name with several addresses ----

  { "leaves a hung address of a name, and its idle connections", python = [=[
    named = Client(resolve(RELAY, NODE), timeout=3600)
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.5))
    ask("hang")
    named.request("GET", "/kv/a", timeout=1, retry_for=5)
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.1))
    assert ask("count_held") != "0"
  ]=], javascript = [=[
    const named = new Client(resolve([RELAY, NODE]), { timeout: 3600 });
    await together(8, () => named.get("a"));
    await ask("hang");
    await named.request("GET", "/kv/a", null, { timeout: 1, retryFor: 5 });
    await together(8, () => named.get("a"));
    assert(await ask("count_held") > 0);
  ]=] },

  { "stays at its usual address after a 503, because the next one may be that of a hung leader", python = [=[
    ask("refuse_with_503")
    fails("no_leader", Client(resolve(RELAY, NODE), retry_for=1).add, "n")
  ]=], javascript = [=[
    waitForFirstAddress();
    await ask("refuse_with_503");
    await fails("no_leader", () => new Client(resolve([RELAY, NODE]), { retryFor: 1 }).add("n"));
  ]=] },

  { "reaches the one good address of a name with IPv4 and IPv6", python = [=[
    ask("hang")
    named = Client(resolve(ask("closed_address"), "::ffff:" + RELAY, NODE), timeout=1, retry_for=10)
    assert named.put("a", "1")
  ]=], javascript = [=[
    await ask("hang");
    const name = resolve([await ask("closed_address"), NODE, "::ffff:" + RELAY]); // Node.js alternates the families
    assert(await new Client(name, { timeout: 1, retryFor: 10 }).put("a", "1"));
  ]=] },

  { "follows a name to its new address if the old one hangs", python = [=[
    named = Client(resolve(RELAY), timeout=3600)
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.5))
    ask("hang"), resolve(NODE)
    named.request("GET", "/kv/a", timeout=1, retry_for=5)
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.1))
  ]=], javascript = [=[
    const named = new Client(resolve([RELAY]), { timeout: 3600 });
    await together(8, () => named.get("a"));
    await ask("hang"), resolve([NODE]);
    await named.request("GET", "/kv/a", null, { timeout: 1, retryFor: 2 });
    await together(8, () => named.get("a"));
  ]=] },

  { "does not return to a hung address because another call fails at every address", python = [=[
    ask("hang")
    named = Client(resolve(RELAY, NODE), timeout=3600)
    together(2, lambda _: named.request("GET", "/kv/a", timeout=0.5, retry_for=10))
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.1))
    held, never = int(ask("count_held")), dict(read="stale", min_index=10**6, timeout=0.2)
    threading.Thread(target=named.request, args=("GET", "/kv/a"), kwargs=never, daemon=True).start()
    while int(ask("count_held")) < held + 2: named.get("a")
  ]=], javascript = [=[
    await ask("hang");
    const named = new Client(resolve([RELAY, NODE]), { timeout: 3600 }), stop = new AbortController();
    await together(2, () => named.request("GET", "/kv/a", null, { timeout: 0.5, retryFor: 10 }));
    const held = Number(await ask("count_held"));
    const never = { read: "stale", min_index: 1e6, timeout: 0.2, signal: stop.signal };
    const failing = fails("AbortError", () => named.request("GET", "/kv/a", null, never));
    while (await ask("count_held") < held + 2) await named.get("a");
    stop.abort();
    await failing;
  ]=] },

  { "keeps reusing connections after failures, if the name has no other address that works", javascript = [=[
    const { default: protocol } = await import(process.env.KVSERVER_CA ? "node:https" : "node:http");
    let connections = 0;
    protocol.globalAgent = new class extends protocol.Agent {
      createConnection(options) { return connections++, super.createConnection(options); }
    }({ keepAlive: true });
    for (const addresses of [[RELAY], [RELAY, await ask("closed_address")] ]) {
      const named = new Client(resolve(addresses)), stop = new AbortController();
      await ask("resume");
      await together(8, () => named.get("a"));
      connections = 0;
      const late = named.request("GET", "/kv/a", null, { read: "stale", min_index: 1e6, signal: stop.signal });
      await sleep(100);
      stop.abort();
      await fails("AbortError", () => late);
      for (let i = 0; i < 5; i++) await named.get("a");
      await ask("refuse_with_503");
      await fails("no_leader", () => named.request("POST", "/leases", { ttl: "1h" }, { retryFor: 0.5 }));
      same(connections, 0);
      protocol.globalAgent.destroy();
      await until(() => Object.keys(protocol.globalAgent.freeSockets).length === 0);
    }
  ]=] },

  { "keeps reusing connections while all addresses of a name respond with errors", tls = false, javascript = [=[
    waitForFirstAddress();
    const { default: http } = await import("node:http"), addresses = [];
    let connections = 0;
    http.globalAgent = new http.Agent({ keepAlive: true });
    for (const i of [0, 1]) {
      addresses[i] = await ask("closed_address");
      const server = http.createServer((_, response) => response.writeHead(503, { "X-Cluster": "1" }).end()).unref();
      server.on("connection", () => connections++);
      await once(server.listen(...addresses[i].split(":").reverse()), "listening");
    }
    await fails("timeout", () => new Client(resolve(addresses), { retryFor: 1.5 }).get("a"));
    same(connections, 1);
    http.globalAgent.destroy();
  ]=] },

  { "returns to its usual address if the other one responds with an error", tls = false, python = [=[
    import http.server
    addresses, requests = [ask("closed_address") for _ in range(3)], [0, 0, 0]
    class Member(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            i = addresses.index("%s:%d" % self.server.server_address)
            requests[i] += 1
            head = f"HTTP/1.0 {[200, 503, 503][i]} \r\nX-Cluster: 1\r\nContent-Type: application/json\r\n\r\n"
            if requests[1]: self.wfile.write(head.encode() + b'{"ok":true}')
    for host, port in (address.split(":") for address in addresses):
        threading.Thread(target=http.server.HTTPServer((host, int(port)), Member).serve_forever, daemon=True).start()
    assert Client(resolve(*addresses)).request("GET", "/kv/a")["ok"] and requests == [2, 1, 0], requests
  ]=], javascript = [=[
    waitForFirstAddress();
    const { default: http } = await import("node:http"), addresses = [], requests = [0, 0, 0], usual = [503, 200];
    http.globalAgent = new http.Agent({ keepAlive: true });
    for (const i of [0, 1, 2]) {
      addresses[i] = await ask("closed_address");
      const server = http.createServer((_, response) => {
        requests[i]++;
        if (requests[1] + requests[2] === 0) return response.destroy();
        const status = i === 0 ? usual.shift() : 503;
        response.writeHead(status, { "X-Cluster": "1", "Content-Type": "application/json" }).end("{}");
      }).unref();
      await once(server.listen(...addresses[i].split(":").reverse()), "listening");
    }
    assert((await new Client(resolve(addresses)).request("GET", "/kv/a")).ok);
    same(requests[1] + requests[2], 1);
    http.globalAgent.destroy();
  ]=] },

  { "spends no timeout on an address that drops packets, after a failure at the other one", python = [=[
    dead, dial, timeouts = ask("dropping_address"), socket.create_connection, []
    def note(target, timeout, *rest):
        if target[0] == dead.split(":")[0]: timeouts.append(timeout)
        return dial(target, timeout, *rest)
    socket.create_connection, kvclient._RECHECK_AFTER = note, 3600
    named = Client(resolve(NODE, dead), timeout=10, retry_for=0)
    for _ in range(3):
        named.get("a")
        fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.2)
    assert timeouts == [0.5], timeouts
  ]=], javascript = [=[
    (await import("node:net")).setDefaultAutoSelectFamily?.(false); // as in Node.js 18
    const named = new Client(resolve([NODE, await ask("dropping_address")]), { timeout: 10, retryFor: 0 });
    for (let i = 0; i < 3; i++) {
      const never = { read: "stale", min_index: 1e6, timeout: 0.2 };
      await fails("timeout", () => named.request("GET", "/kv/a", null, never));
      await named.get("a");
    }
  ]=] },

  { "dials the name again if its other address stops accepting connections", tls = false, javascript = [=[
    const { default: http } = await import("node:http"), other = await ask("closed_address");
    const server = http.createServer((_, response) => {
      response.writeHead(200, { "Content-Type": "application/json", "X-Cluster": "1", Connection: "close" });
      response.end('{"value":"other"}');
    });
    await once(server.listen(...other.split(":").reverse()), "listening");
    const named = new Client(resolve([NODE, other]), { retryFor: 0 });
    const never = { read: "stale", min_index: 1e6, timeout: 0.5, retryFor: 60 };
    same((await named.request("GET", "/kv/a", null, never)).value, "other");
    await new Promise(done => server.close(done));
    same((await named.get("a")).value, null);
  ]=] },

  { "leaves the idle connections of a hung address, although each address has failed before", python = [=[
    named, never = Client(resolve(RELAY, NODE), timeout=10, retry_for=0), dict(read="stale", min_index=10**6)
    for _ in range(2): fails("timeout", named.request, "GET", "/kv/a", timeout=1, **never)
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.5))
    ask("hang")
    fails("timeout", named.request, "GET", "/kv/a", timeout=0.5)
    named.get("a")
    together(8, lambda _: named.request("GET", "/watch", key="a", wait=0.1))
  ]=], javascript = [=[
    const { default: protocol } = await import(process.env.KVSERVER_CA ? "node:https" : "node:http");
    protocol.globalAgent = new protocol.Agent({ keepAlive: true });
    const named = new Client(resolve([RELAY, NODE]), { timeout: 10, retryFor: 0 });
    const never = { read: "stale", min_index: 1e6, timeout: 2 };
    for (let i = 0; i < 2; i++) await fails("timeout", () => named.request("GET", "/kv/a", null, never));
    await together(8, () => named.get("a"));
    await ask("hang");
    await fails("timeout", () => named.request("GET", "/kv/a", null, { timeout: 0.5 }));
    await named.get("a");
    await together(8, () => named.get("a"));
  ]=] },

  { "returns from an address of the name at which another server responds", tls = false, python = [=[
    import http.server
    host, port = ask("closed_address").split(":")
    class Stranger(http.server.BaseHTTPRequestHandler):
        def do_GET(self): requests.append(self.path), self.send_error(404)
        def log_message(*_): pass
    requests, server = [], http.server.ThreadingHTTPServer((host, int(port)), Stranger)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    named = Client(resolve(NODE, f"{host}:{port}"))
    named.put("a", "1")
    fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.2, retry_for=0)
    assert [named.get("a").value for _ in range(3)] == ["1"] * 3 and len(requests) == 1
  ]=], javascript = [=[
    const { default: http } = await import("node:http"), other = await ask("closed_address");
    let requests = 0;
    const server = http.createServer((_, response) => (requests++, response.writeHead(404).end()));
    await once(server.listen(...other.split(":").reverse()), "listening");
    const named = new Client(resolve([NODE, other]));
    await named.put("a", "1");
    const never = { read: "stale", min_index: 1e6, timeout: 2, retryFor: 0 };
    await fails("timeout", () => named.request("GET", "/kv/a", null, never));
    for (let i = 0; i < 3; i++) same((await named.get("a")).value, "1");
    same(requests, 1);
    server.close();
  ]=] },

  { "returns from the address of a member that does not accept the name", tls = false, python = [=[
    import http.server
    host, port = ask("closed_address").split(":")
    class Member(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            head = f"HTTP/1.0 403 \r\nContent-Type: application/json\r\nX-Cluster: {cluster}\r\n\r\n"
            requests.append(self.path), self.wfile.write(head.encode() + b'{"ok":false,"err_code":"foreign_site"}')
    requests, server = [], http.server.ThreadingHTTPServer((host, int(port)), Member)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    client.put("a", "1")
    cluster = client.get("a")._cluster
    named = Client(resolve(NODE, f"{host}:{port}"))
    fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.2, retry_for=0)
    assert [named.get("a").value for _ in range(3)] == ["1"] * 3 and len(requests) == 1
  ]=], javascript = [=[
    waitForFirstAddress();
    const { default: http } = await import("node:http"), other = await ask("closed_address");
    const [status] = await once(http.get(`http://${NODE}/status`, { agent: false }), "response");
    const headers = { "Content-Type": "application/json", "X-Cluster": status.resume().headers["x-cluster"] };
    let requests = 0;
    const server = http.createServer((_, response) => {
      requests++;
      response.writeHead(403, headers).end('{"ok":false,"err_code":"foreign_site"}');
    });
    await once(server.listen(...other.split(":").reverse()), "listening");
    const named = new Client(resolve([NODE, other]));
    await named.put("a", "1");
    const never = { read: "stale", min_index: 1e6, timeout: 2, retryFor: 0 };
    while (requests === 0) {
      await fails("timeout", () => named.request("GET", "/kv/a", null, never));
      for (let i = 0; i < 3; i++) same((await named.get("a")).value, "1");
    }
    same(requests, 1);
    server.close();
  ]=] },

  { "reports a new cluster at its usual address, although an old member responds at another", tls = false, python = [=[
    import http.server
    host, port = ask("closed_address").split(":")
    class Leaderless(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(self.path)
            self.wfile.write(f"HTTP/1.0 503 \r\nX-Cluster: {cluster}\r\n\r\n".encode())
    requests, server = [], http.server.ThreadingHTTPServer((host, int(port)), Leaderless)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    client.put("a", "1")
    cluster = client.get("a")._cluster
    named = Client(resolve(NODE, f"{host}:{port}"), retry_for=30)
    named.put("a", "1")
    while not requests:
        fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.2, retry_for=0)
    ask("replace_cluster")
    fails("other_cluster", named.get, "a")
  ]=], javascript = [=[
    const { default: http } = await import("node:http"), other = await ask("closed_address");
    const [status] = await once(http.get(`http://${NODE}/status`, { agent: false }), "response");
    const headers = { "X-Cluster": status.resume().headers["x-cluster"] };
    let requests = 0;
    const server = http.createServer((_, response) => (requests++, response.writeHead(503, headers).end())).unref();
    await once(server.listen(...other.split(":").reverse()), "listening");
    const named = new Client(resolve([NODE, other]), { retryFor: 30 });
    await named.put("a", "1");
    const never = { read: "stale", min_index: 1e6, timeout: 0.5, retryFor: 0 };
    while (requests === 0) await fails("timeout", () => named.request("GET", "/kv/a", null, never));
    await ask("replace_cluster");
    await fails("other_cluster", () => named.get("a"));
    server.closeAllConnections();
  ]=] },

  { "keeps waiting for a hung address if the other one has no valid certificate", tls = true, python = [=[
    ask("hang")
    fails("timeout", Client(resolve(RELAY, ask("server_without_tls")), timeout=0.5, retry_for=3).get, "a")
  ]=], javascript = [=[
    waitForFirstAddress();
    await ask("hang");
    const name = resolve([RELAY, await ask("server_without_tls")]);
    await fails("timeout", () => new Client(name, { timeout: 0.5, retryFor: 3 }).get("a"));
  ]=] },

  { "follows its name to a new cluster that another thread has reached first", tls = false, python = [=[
    import http.server
    host, port = ask("closed_address").split(":")
    class Leaderless(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.wfile.write(next(responses, b""))
    responses = iter([b"HTTP/1.0 503 \r\nX-Cluster: 0123456789abcdef\r\n\r\n"])
    threading.Thread(target=http.server.HTTPServer((host, int(port)), Leaderless).serve_forever, daemon=True).start()
    named = Client(resolve(f"{host}:{port}", RELAY), timeout=3600)
    ask("hang")
    def write(thread):
        if thread == 0: return named.put("a", "1")  # its detour names the old cluster
        until(lambda: ask("count_held") != "0")
        resolve(NODE)
        result = named.put("b", "1")
        ask("resume"), ask("deliver")
        return result
    assert together(2, write) == [True, True]
  ]=] },

  { "does not move to another cluster behind its name while its own has given only errors", tls = false, python = [=[
    import http.server
    host, port = ask("closed_address").split(":")
    class Leaderless(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.wfile.write(next(responses, b""))  # only a failure without a response causes a detour
    responses = iter([b"HTTP/1.0 503 \r\nX-Cluster: 1\r\n\r\n"])
    threading.Thread(target=http.server.HTTPServer((host, int(port)), Leaderless).serve_forever, daemon=True).start()
    fails("timeout", Client(resolve(f"{host}:{port}", NODE), retry_for=1).put, "a", "1")
    assert not client.get("a")
  ]=], javascript = [=[
    waitForFirstAddress();
    const { default: http } = await import("node:http"), own = await ask("closed_address");
    let requests = 0;
    const server = http.createServer((_, response) => {
      if (requests++ > 0) response.destroy();
      else response.writeHead(503, { "X-Cluster": "1" }).end();
    }).unref();
    await once(server.listen(...own.split(":").reverse()), "listening");
    await fails("timeout", () => new Client(resolve([own, NODE]), { retryFor: 1 }).put("a", "1"));
    same(await value("a"), null);
    server.closeAllConnections();
  ]=] },

  { "stays at an address after a call was interrupted there", python = [=[
    def interrupt(*_): raise TimeoutError("mine")
    signal.signal(signal.SIGALRM, interrupt)
    named = Client(resolve(NODE, RELAY))
    signal.setitimer(signal.ITIMER_REAL, 0.5)
    fails("mine", named.request, "GET", "/kv/a", read="stale", min_index=10**6)
    assert not named.get("a") and ask("count_requests") == "0"
  ]=], javascript = [=[
    const named = new Client(resolve([NODE, RELAY]));
    const never = { read: "stale", min_index: 1e6, signal: AbortSignal.timeout(500) };
    await fails("TimeoutError", () => named.request("GET", "/kv/a", null, never));
    same([(await named.get("a")).value, await ask("count_requests")], [null, "0"]);
  ]=] },

  { "looks up a name only once for the connection after a failure", python = [=[
    for addresses in [NODE], [ask("closed_address"), NODE]:
        named = Client(resolve(*addresses), retry_for=0)
        fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.2)
        look_up, hosts = socket.getaddrinfo, []
        socket.getaddrinfo = lambda host, *rest: hosts.append(host) or look_up(host, *rest)
        assert not named.get("a") and hosts.count("nodes") == 1
  ]=] },

  { "gives up if the agent's own lookup fails", tls = false, javascript = [=[
    const { default: http } = await import("node:http");
    const lookup = (_name, _options, done) => setImmediate(done, new Error("no such name"), "", 0);
    http.globalAgent = new http.Agent({ lookup, family: 4 });
    await fails("no such name", () => new Client(resolve([NODE]), { retryFor: 0 }).get("a"));
  ]=] },

  { "leaves the order of the addresses to Node.js while the one that it reaches works", javascript = [=[
    const { default: protocol } = await import(process.env.KVSERVER_CA ? "node:https" : "node:http"), hooks = [];
    protocol.globalAgent = new class extends protocol.Agent {
      createConnection(options) {
        hooks.push("lookup" in options);
        return super.createConnection({ ...options, autoSelectFamily: true });
      }
    }();
    const named = new Client(resolve([await ask("closed_address"), NODE]), { retryFor: 0 });
    for (let i = 0; i < 2; i++) await named.get("a");
    same(hooks, [false, false]);
  ]=] },

  { "lets the program resolve the name in its own way, also after a failure", python = [=[
    dial, targets = socket.create_connection, set()
    socket.create_connection = lambda target, *rest: targets.add(target[0]) or dial(tuple(NODE.split(":")), *rest)
    for addresses in [], [NODE], [ask("closed_address"), RELAY]:
        named = Client(resolve(*addresses), retry_for=0)
        fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.5)
        assert named.put("a", "1") and targets == {"nodes"}
  ]=], javascript = [=[
    (await import("node:net")).setDefaultAutoSelectFamily?.(false); // as in Node.js 18
    const { default: protocol } = await import(process.env.KVSERVER_CA ? "node:https" : "node:http");
    const lookup = (_name, _options, done) => setImmediate(done, null, NODE.split(":")[0], 4);
    async function check(name) {
      const named = new Client(name, { retryFor: 0 });
      const never = { read: "stale", min_index: 1e6, timeout: 0.5 };
      await fails("timed out", () => named.request("GET", "/kv/a", null, never));
      assert(await named.put("a", "1"));
    }
    const name = resolve([]);
    dns.lookup = lookup;
    await check(name);
    protocol.globalAgent = new class extends protocol.Agent {
      createConnection(options) { return super.createConnection({ lookup, ...options }); }
    }();
    await ask("hang");
    await check(resolve([RELAY, await ask("closed_address")]));
  ]=] },

  { "reports a failed lookup, also after it has left an address", python = [=[
    ask("hang")
    named = Client(resolve(RELAY, NODE), retry_for=0)
    fails("timed out", named.request, "GET", "/kv/a", timeout=0.5)
    def unknown(*_): raise socket.gaierror("no such name")
    socket.getaddrinfo = unknown
    fails("no such name", named.get, "a")
  ]=], javascript = [=[
    await ask("hang");
    const name = resolve([RELAY, NODE]), named = new Client(name, { retryFor: 0 });
    await fails("timed out", () => named.request("GET", "/kv/a", null, { timeout: 0.5 }));
    dns.lookup = (_name, _options, done) => setImmediate(done, new Error("no such name"));
    for (const each of [named, new Client(name, { retryFor: 0 })]) await fails("no such name", () => each.get("a"));
  ]=] },

  { "passes on the program's own TimeoutError while it dials another address", python = [=[
    dead, dial = ask("dropping_address"), socket.create_connection
    def interrupt(*_): raise TimeoutError("mine")
    signal.signal(signal.SIGALRM, interrupt)
    def dial_with_alarm(target, *rest):
        if target[0] == dead.split(":")[0]: signal.setitimer(signal.ITIMER_REAL, 0.01)
        return dial(target, *rest)
    socket.create_connection = dial_with_alarm
    named = Client(resolve(NODE, dead), retry_for=0)
    fails("timeout", named.request, "GET", "/kv/a", read="stale", min_index=10**6, timeout=0.5)
    fails("mine", named.get, "a")
  ]=] },

  { "connects to a literal IPv6 address", tls = false, python = [=[
    assert Client("[::ffff:%s]:%s" % tuple(NODE.split(":")), retry_for=0).put("a", "1")
  ]=], javascript = [=[
    assert(await new Client(`[::ffff:${NODE.replace(":", "]:")}`, { retryFor: 0 }).put("a", "1"));
  ]=] },

  { "checks the certificate for the name, and tries another address before it gives up", tls = true, python = [=[
    assert Client(resolve(ask("server_without_tls"), NODE)).put("a", "1")
    fails("untrusted", Client(resolve(RELAY, NODE, name="other"), retry_for=3600).get, "a")
  ]=], javascript = [=[
    assert(await new Client(resolve([await ask("server_without_tls"), NODE])).put("a", "1"));
    await fails("untrusted", () => new Client(resolve([RELAY, NODE], "other"), { retryFor: 3600 }).get("a"));
  ]=] },

  -- ---- kv() ----

  { "drops no condition of a request silently", python = [=[
    missing = {"If-Match": kv("GET", "/kv/a")["etag"]}
    assert [kv("PUT", "/kv/a", {"value": value}, missing)["ok"] for value in "23"] == [True, False]
    assert not kv("PUT", "/kv/a", {"value": "3"}, {"If-Match": None, "If-None-Match": "*"})["ok"]
    for empty in None, "", 0:
        fails("If-Match", kv, "DELETE", "/kv/a", None, {"if-match": empty})
        fails("If-Match", client.request, "DELETE", "/kv/a", None, {"If-Match": empty})
    fails("would be ignored", kv, "DELETE", "/kv/a", {"headers": {"If-Match": '"1"'}})
    fails("would be ignored", client.request, "DELETE", "/kv/a", if_unchanged=client.get("b"))
    assert client.get("a").value == "2"
  ]=], javascript = [=[
    const headers = { "If-Match": '"1"' }, missing = { headers: { "If-Match": (await kv("GET", "/kv/a")).etag } };
    for (const value of "23") same((await kv("PUT", "/kv/a", { value }, missing)).ok, value === "2");
    assert(!(await kv("PUT", "/kv/a", { value: "3" }, { headers: { "If-Match": null, "If-None-Match": "*" } })).ok);
    for (const empty of [undefined, null, "", 0]) {
      await fails("If-Match", () => kv("DELETE", "/kv/a", null, { headers: { "if-match": empty } }));
      await fails("If-Match", () => client.request("DELETE", "/kv/a", null, { headers: { "If-Match": empty } }));
    }
    for (const form of [new Headers(headers), new Map(Object.entries(headers)), Object.entries(headers)]) {
      same((await kv("DELETE", "/kv/a", null, { headers: form })).err_code, "condition_failed");
      await fails("would be ignored", () => kv("DELETE", "/kv/a", { headers: form }));
      await fails("would be ignored", () => kv("DELETE", "/kv/a", form));
      await fails("would be ignored", () => client.request("DELETE", "/kv/a", null, form));
    }
    await fails("max", () => kv("POST", "/kv/add", { key: "a", max: NaN }));
    same((await kv("POST", "/kv/add", { key: "a", min: -Infinity, max: Infinity, ttl: null })).value, "3");
  ]=], lua = [=[
    local missing = { if_match = client:get("a").modified }
    assert(client:put("a", "1", missing).ok and client:put("a", "2", missing).err_code == "condition_failed")
    fails("if_match", client.delete, client, "a", { if_match = "" })
    assert(client:delete("a", { headers = { ["If-Match"] = "" } }).status == 400 and client:get("a").value == "1")
  ]=] },

  { "stores a raw text or bytes unchanged with kv(), and an object as JSON", python = [=[
    for body, data in ("\xe4\n", b"\xc3\xa4\n"), (b"\xff", b"\xff"), ({"if_unchanged": 1}, b'{"if_unchanged": 1}'):
        for options in {"raw": True}, {"headers": {"content-type": "application/octet-stream"}}:
            assert kv("PUT", "/kv/a", body, **options)["ok"] and client.get("a").data == data
  ]=], javascript = [=[
    for (const [body, data = body] of [["\xe4\n"], [Buffer.from([255])], [{ ifUnchanged: 1 }, '{"ifUnchanged":1}']]) {
      for (const options of [{ raw: true }, { headers: { "content-type": "application/octet-stream" } }]) {
        await kv("PUT", "/kv/a", body, options);
        same((await client.get("a")).data, Buffer.from(data));
      }
    }
    await fails("Map", () => kv("PUT", "/kv/a", new Map([[1, 2]]), { raw: true }));
  ]=] },

  { "encodes a body of kv() once, even if it contains null", javascript = [=[
    const { stringify } = JSON, body = { value: "null", ttl: null };
    let count = 0;
    JSON.stringify = (...given) => (count += given[0] === body, stringify(...given));
    same([(await kv("PUT", "/kv/a", body)).ok, count], [true, 1]);
    await fails("max", () => kv("POST", "/txn", { then: [{ add: "n", max: { toJSON: () => NaN } }] }));
  ]=] },

  { "rejects extra arguments of a request", python = [=[
    for request in kv, client.request: fails("positional arguments", request, "POST", "/kv/add", {"key": "n"}, {}, 1)
    assert not client.get("n")
  ]=], javascript = [=[
    for (const request of [kv, client.request.bind(client)]) {
      await fails("too many arguments", () => request("POST", "/kv/add", { key: "n" }, {}, { timeout: 1 }));
      await fails("too many arguments", () => request("GET", "/kv", null, {}, { prefix: "a" }));
    }
    same(await value("n"), null);
  ]=] },

  { "accepts inherited time limits in a request", javascript = [=[
    await ask("hang");
    const options = Object.assign(Object.create({ timeout: 0.1, retryFor: 0 }), { signal: AbortSignal.timeout(5000) });
    await fails("timed out", () => new Client(RELAY).request("GET", "/kv/n", null, options));
  ]=] },

  { "gives an import of all names the Client, but no Lock", python = [=[
    names = {}
    exec("from kvclient import *", names)
    assert set(names) == {"__builtins__", "Client", "Entry", "Error", "kv"}
  ]=] },

  { "reads the environment at the first call of kv(), and not at the import", python = [=[
    import importlib
    os.environ["KVSERVER_ENDPOINTS"], os.environ["KVSERVER_CLIENT_CERT"] = "a/b", "missing.pem"
    fails("endpoints: expected", importlib.reload(kvclient).kv, "GET", "/kv/a")
    os.environ["KVSERVER_ENDPOINTS"], os.environ["KVSERVER_CLIENT_CERT"] = NODE, ""
    assert kvclient.kv("PUT", "/kv/a", {"value": "1"})["ok"]
    os.environ["KVSERVER_ENDPOINTS"] = "a/b"
    assert kvclient.kv("GET", "/kv/a")["value"] == "1"
  ]=], javascript = [=[
    Object.assign(process.env, { KVSERVER_ENDPOINTS: "a/b", KVSERVER_CLIENT_CERT: "missing.pem" });
    const again = await import("./kvclient.mjs?again");
    await fails("endpoints: expected", () => again.kv("GET", "/kv/a"));
    Object.assign(process.env, { KVSERVER_ENDPOINTS: NODE, KVSERVER_CLIENT_CERT: "" });
    assert((await again.kv("PUT", "/kv/a", { value: "1" })).ok);
    process.env.KVSERVER_ENDPOINTS = "a/b";
    same((await again.kv("GET", "/kv/a")).value, "1");
  ]=] },

  { "rejects a password in an endpoint, and does not show it", tls = false, python = [=[
    try: Client(f"http://user:secret,secret@{NODE}")
    except ValueError as error: assert "user or password" in str(error) and "secret" not in str(error), error
    else: raise AssertionError("expected an error")
  ]=], javascript = [=[
    assert.throws(() => new Client(`http://user:secret,secret@${NODE}`),
      ({ message }) => message.includes("user or password") && !message.includes("secret"));
  ]=] },

  { "refuses a call of kv() if the program has assigned settings to the module", tls = false, python = [=[
    assert kv("PUT", "/kv/a", {"value": "1"})["ok"]
    for name in "NODES", "CA", "TOKEN", "OUTCOMES", "cluster", "connect":
        setattr(kvclient, name, None)
        fails(f"kvclient.{name} would be ignored", kv, "PUT", "/kv/a", {"value": "2"})
        delattr(kvclient, name)
    assert client.get("a").value == "1"
  ]=] },
}
