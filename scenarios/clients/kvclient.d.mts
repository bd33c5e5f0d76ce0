/**
 * Calls `request` on a shared Client. The first call creates it, with the settings of the environment.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {RequestOptions} [options]
 * @param {[]} extra further arguments throw
 * @returns {Promise<any>}
 */
export function kv(method: string, path: string, body?: unknown, options?: RequestOptions): Promise<any>;
export { ClientError as Error };
/** A key as it was at the log index `index`. As a condition, it requires that the key still has this version. */
export class Entry {
    /**
     * @param {string} key
     * @param {{value?: string, value_base64?: string, modified?: number, lease?: number, expires_in_ms?: number}} fields
     * @param {number} index
     * @param {string} [cluster]
     */
    constructor(key: string, fields: {
        value?: string;
        value_base64?: string;
        modified?: number;
        lease?: number;
        expires_in_ms?: number;
    }, index: number, cluster?: string);
    /** @readonly */
    readonly key: string;
    /**
     * The value as text, or null if the key is missing. Reading it throws if the value is not UTF-8.
     * @readonly @type {string | null}
     */
    readonly value: string | null;
    /** The value as bytes, in a Buffer, or null if the key is missing. @readonly @type {Uint8Array | null} */
    readonly data: Uint8Array | null;
    /** The version of the key, or 0 if it is missing. @readonly */
    readonly modified: number;
    /** @readonly */
    readonly index: number;
    /** The milliseconds that the key had left when it was fetched, or null if it does not expire. */
    get expires_in_ms(): number | null;
    #private;
}
/** A lock from Client.lock. As a condition, it requires that the lock is still held. */
export class Lock {
    /** @param {string} name @param {number} token @param {(margin?: number) => boolean} isHeld */
    constructor(name: string, token: number, isHeld: (margin?: number) => boolean);
    /** @readonly */
    readonly name: string;
    /** The fencing token, which increases with each holder. Pass it to other protected resources. @readonly */
    readonly token: number;
    /**
     * Returns whether the lock is held, and cannot expire within `margin` (default: 0). Sends no request. A lost lock
     * stays lost. While renewals succeed promptly, over half of the TTL remains.
     * @readonly
     */
    readonly isHeld: (margin?: number) => boolean;
}
/** A client of one cluster. If that cluster is restored or replaced, calls fail with the code "other_cluster". */
export class Client {
    /**
     * @param {string | readonly string[] | ClientOptions} [endpoints] the address of each node, as an array or as
     *   "HOST:PORT,HOST:PORT" (default: KVSERVER_ENDPOINTS). The options can take its place
     * @param {ClientOptions} [options] the files of TLS are read once, here
     */
    constructor(endpoints?: string | readonly string[] | ClientOptions, options?: ClientOptions);
    /**
     * The secret of the access token. Assign the new one after a rotation; locks and watches then use it, too.
     * @type {string | null | undefined}
     */
    token: string | null | undefined;
    /**
     * Reads a key. A missing key has an entry, too, whose `value` is null.
     * @param {string} key
     * @param {Abortable} [options]
     * @returns {Promise<Entry>}
     */
    get(key: string, options?: Abortable): Promise<Entry>;
    /**
     * Sets a key. It expires after `ttl`; without `ttl`, it becomes permanent.
     * @param {string} key
     * @param {Value} value
     * @param {Abortable & {ttl?: number, ifUnchanged?: Entry | Lock}} [options]
     * @param {[]} extra further arguments throw
     * @returns {Promise<boolean>} false, without a change, if `ifUnchanged` is an outdated entry or a lost lock
     */
    put(key: string, value: Value, options?: Abortable & {
        ttl?: number;
        ifUnchanged?: Entry | Lock;
    }): Promise<boolean>;
    /**
     * Deletes a key if it exists.
     * @param {string} key
     * @param {Abortable & {ifUnchanged?: Entry | Lock}} [options]
     * @param {[]} extra further arguments throw
     * @returns {Promise<boolean>} false only if `ifUnchanged` is an outdated entry or a lost lock
     */
    delete(key: string, options?: Abortable & {
        ifUnchanged?: Entry | Lock;
    }): Promise<boolean>;
    /**
     * Atomically replaces a key's value with change(value), and returns the new value. The key keeps its expiry.
     * @template {Value} T
     * @param {string} key
     * @param {(value: string | null) => T | Promise<T>} change gets null for a missing key. It is called again after
     *   each conflict with another writer, so it should have no side effects. If it throws, nothing is written
     * @param {Abortable} [options]
     * @param {[]} extra further arguments throw
     * @returns {Promise<T>}
     */
    update<T extends Value>(key: string, change: (value: string | null) => T | Promise<T>, options?: Abortable): Promise<T>;
    /**
     * Adds `by` (default: 1) to a counter. A missing key counts as 0, and only then does `ttl` apply.
     * @param {string} key
     * @param {[options?: AddOptions & {by?: number}] | [by: number, options?: AddOptions]} rest
     * @returns {Promise<number | null>} the sum; or null, without a change, if it would be below `min` or above `max`.
     *   Test for this with `=== null`, because a sum can be 0. A sum beyond 2^53 is stored, but throws a RangeError
     */
    add(key: string, ...rest: [options?: AddOptions & {
        by?: number;
    }] | [by: number, options?: AddOptions]): Promise<number | null>;
    /**
     * Atomically applies the writes if all conditions hold. If a write is impossible, nothing changes, and it throws.
     * @param {readonly (Entry | Lock | Condition)[]} conditions entries that must be unchanged, locks that must be held,
     *   or conditions such as { key: "a", exists: false }
     * @param {readonly Write[]} writes such as { put: "a", value: "1", ttl: "30s" }, { delete: "b" } or { add: "c" }
     * @param {Abortable} [options]
     * @param {[]} extra further arguments throw
     * @returns {Promise<boolean>} whether the conditions held
     */
    txn(conditions: readonly (Entry | Lock | Condition)[], writes: readonly Write[], options?: Abortable): Promise<boolean>;
    /**
     * Yields the entries whose keys have a prefix, in byte order. All are of one state, and have its `index`.
     *
     * The first page has up to 100 entries. When the caller wants more, all the rest is fetched at once, into a temporary
     * file if it is large. If no node has the first page's state in its history by then, this throws an Error with the
     * code "compacted".
     * @param {string} prefix
     * @param {Abortable & {snapshot?: boolean}} [options] with `snapshot: false`, each page is read when the caller
     *   reaches it, and shows the state of that moment. The length of the pages doubles, up to 10,000 entries
     * @returns {AsyncGenerator<Entry, void, void>}
     */
    scan(prefix: string, options?: Abortable & {
        snapshot?: boolean;
    }): AsyncGenerator<Entry, void, void>;
    /**
     * Yields a key's current entry, and then the latest one after each change, including a deletion. Versions can be
     * skipped. Like every call, a watch throws if the cluster is unavailable for `retryFor`.
     * @param {string} key
     * @param {Abortable} [options]
     * @returns {AsyncGenerator<Entry, void, void>}
     */
    watch(key: string, options?: Abortable): AsyncGenerator<Entry, void, void>;
    /**
     * Waits for a lock, and holds it while `callback` runs. It is neither reentrant nor fair.
     *
     * `name` is an ordinary key, which exists while the lock is held. Do not store data in it: overwriting the key
     * loses the lock, and a permanent key blocks all waiters.
     *
     * The lock excludes those of `kvctl lock` and of the other languages.
     * A timer renews the lock. If this process is paused, blocked or cut off for `ttl`, the lock is lost while the
     * callback keeps running, so make it a condition of your writes. Afterwards, this method throws an Error with the
     * code "lock_lost", unless the callback has thrown.
     * @template T
     * @param {string} name
     * @param {Abortable & {ttl?: number}} options `ttl` defaults to 30. `signal` ends only the wait for the lock
     * @param {(lock: Lock) => T | Promise<T>} callback
     * @returns {Promise<T>} the result of the callback
     */
    lock<T>(name: string, options: Abortable & {
        ttl?: number;
    }, callback: (lock: Lock) => T | Promise<T>): Promise<T>;
    /**
     * Sends any request of the HTTP API, such as request("GET", "/kv", null, { prefix: "a/" }), and retries it safely.
     * @param {string} method
     * @param {string} path not percent-encoded, and without URL parameters
     * @param {unknown} [body] sent as JSON, except for text or bytes with `raw: true`
     * @param {RequestOptions} [options] all but `headers`, `timeout`, `retryFor` and `signal` are URL parameters
     * @param {[]} extra further arguments throw
     * @returns {Promise<any>} the JSON response, plus `raft_index` and `etag`. Its `ok` is false for a missing key or
     *   lease, a false condition, a sum out of range, a compacted index, and 304. Other errors throw
     */
    request(method: string, path: string, body?: unknown, options?: RequestOptions): Promise<any>;
    #private;
}
export type Value = string | Uint8Array;
/**
 * When `signal` aborts, the call throws the signal's reason.
 */
export type Abortable = {
    signal?: AbortSignal;
};
/**
 * A condition of POST /txn.
 */
export type Condition = {
    key: string;
    exists?: boolean;
    value?: Value;
    value_base64?: string;
    modified?: number;
    created?: number;
};
/**
 * A write of POST /txn.
 */
export type Write = {
    put?: string;
    delete?: string;
    add?: string;
    value?: Value;
    value_base64?: string;
    ttl?: string;
    ttl_ms?: number;
    lease?: number;
    by?: number;
    min?: number;
    max?: number;
};
export type AddOptions = Abortable & {
    min?: number;
    max?: number;
    ttl?: number;
};
export type RequestHeaders = Record<string, unknown> | Iterable<[string, unknown]> | Headers;
export type RequestOptions = Abortable & {
    headers?: RequestHeaders;
    timeout?: number;
    retryFor?: number;
    [parameter: string]: unknown;
};
export type ClientOptions = {
    /**
     * the secret of an access token (default: KVSERVER_TOKEN). Without `ca`, it requires
     * that each endpoint is on loopback, or begins with http:// or https://
     */
    token?: string | null | undefined;
    /**
     * turns TLS on: the path of the CA's certificate (default: KVSERVER_CA). Only
     * false ignores that variable
     */
    ca?: string | false | null | undefined;
    /**
     * the path of a client certificate (default: KVSERVER_CLIENT_CERT)
     */
    cert?: string | null | undefined;
    /**
     * the path of its key (default: KVSERVER_CLIENT_KEY)
     */
    key?: string | null | undefined;
    /**
     * how long a node may be silent before the client tries the next one (default: 7)
     */
    timeout?: number | undefined;
    /**
     * how long the client starts new attempts (default: 240). Keep it below the nodes'
     * retry window, by default 300
     */
    retryFor?: number | undefined;
};
/** @typedef {string | Uint8Array} Value */
/** @typedef {{signal?: AbortSignal}} Abortable When `signal` aborts, the call throws the signal's reason. */
/**
 * @typedef {{key: string, exists?: boolean, value?: Value, value_base64?: string, modified?: number,
 *   created?: number}} Condition A condition of POST /txn.
 */
/**
 * @typedef {{put?: string, delete?: string, add?: string, value?: Value, value_base64?: string, ttl?: string,
 *   ttl_ms?: number, lease?: number, by?: number, min?: number, max?: number}} Write A write of POST /txn.
 */
/** @typedef {Abortable & {min?: number, max?: number, ttl?: number}} AddOptions */
/** @typedef {Record<string, unknown> | Iterable<[string, unknown]> | Headers} RequestHeaders */
/**
 * @typedef {Abortable & {headers?: RequestHeaders, timeout?: number, retryFor?: number,
 *   [parameter: string]: unknown}} RequestOptions
 */
/**
 * @typedef {object} ClientOptions
 * @property {string | null} [token] the secret of an access token (default: KVSERVER_TOKEN). Without `ca`, it requires
 *   that each endpoint is on loopback, or begins with http:// or https://
 * @property {string | false | null} [ca] turns TLS on: the path of the CA's certificate (default: KVSERVER_CA). Only
 *   false ignores that variable
 * @property {string | null} [cert] the path of a client certificate (default: KVSERVER_CLIENT_CERT)
 * @property {string | null} [key] the path of its key (default: KVSERVER_CLIENT_KEY)
 * @property {number} [timeout] how long a node may be silent before the client tries the next one (default: 7)
 * @property {number} [retryFor] how long the client starts new attempts (default: 240). Keep it below the nodes'
 *   retry window, by default 300
 */
/**
 * A call has failed. `code` is an `err_code` of the HTTP API, such as "store_full", or one of these:
 *
 * - "timeout": no node has served the request within `retryFor`.
 * - "untrusted": no endpoint has a certificate that the client can verify.
 * - "lock_lost": a lock was lost before its callback ended.
 * - "temporary_file": a large scan could not use its temporary file.
 * - "expiry_unknown": the node has not reported the `expires_in_ms` of an entry.
 * - "bad_response": the response does not come from kvserver.
 */
declare class ClientError extends Error {
    /** @param {string} message @param {string} code */
    constructor(message: string, code: string);
    code: string;
}
