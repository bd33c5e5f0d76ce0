"""A small server that stores its keys in one of many ways, right or wrong. ways.lua lists them.

    python3 store.py WAY PORT FOLDER
"""
import ctypes
import http.server
import mmap
import os
import signal
import subprocess
import sys
import threading
import time

WAY, PORT, FOLDER = sys.argv[1], int(sys.argv[2]), os.path.abspath(sys.argv[3])
LOG, STATE, TEMPORARY = (os.path.join(FOLDER, name) for name in ("log", "state", "state.tmp"))
BLOCK_BYTES, LOG_BYTES = 4096, 16 << 20
APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND
libc = ctypes.CDLL(None)
keys, lock = {}, threading.Lock()


def sync_folder(path=FOLDER):
    fd = os.open(path, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def write_file(path, data, flags=0, syncs=True):
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | flags, 0o644)
    os.write(fd, data)
    if syncs:
        os.fsync(fd)
    os.close(fd)


def line(key):
    return f"{key} {keys[key]}\n".encode()


def everything():
    return b"".join(line(key) for key in keys)


def load_files():
    """Reads the keys of all files, and returns the size of the log without the zeros at its end."""
    end = 0
    for name in sorted(os.listdir(FOLDER)):
        if name.endswith(".tmp") or name == "node-id" or name.startswith("sqlite"):
            continue
        with open(os.path.join(FOLDER, name), "rb") as file:
            data = file.read().rstrip(b"\0")
        keys.update(text.split(" ") for text in data.replace(b"\0", b"").decode().splitlines())
        end = len(data) if name == "log" else end
    return end


# ---- Each way returns the function that stores a key. ----


def appending(flags=0, before=None, after=None):
    fd = os.open(LOG, APPEND | flags, 0o644)
    sync_folder()

    def store(key):
        if before:
            before(fd)
        os.write(fd, line(key))
        if after:
            after(fd)
    return store


def in_place(write):
    """Writes into a preallocated log. `write` gets the descriptor, the offset and the bytes, and returns their size."""
    fd, end = os.open(LOG, os.O_RDWR | os.O_CREAT, 0o644), LOG_END
    os.posix_fallocate(fd, 0, LOG_BYTES)
    os.fsync(fd)
    sync_folder()

    def store(key):
        nonlocal end
        end += write(fd, end, line(key))
    return store


def write_and_sync(fd, at, data):
    os.pwrite(fd, data, at)
    os.fdatasync(fd)
    return len(data)


def write_mapped(fd, at, data, syncs=True):
    with mmap.mmap(fd, LOG_BYTES) as memory:
        memory.madvise(mmap.MADV_RANDOM)
        memory[at:at + len(data)] = data
        if syncs:
            memory.flush()
    return len(data)


def write_direct(_, at, data):
    fd, block, gap = os.open(LOG, os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, BLOCK_BYTES), -at % BLOCK_BYTES
    block.write(data)
    os.pwrite(fd, block, at + gap)
    os.close(fd)
    return gap + BLOCK_BYTES


def replacing(temporary=TEMPORARY, flags=0, syncs_file=True, syncs_folder=True):
    def store(_):
        write_file(temporary, everything(), flags, syncs_file)
        os.rename(temporary, STATE)
        if syncs_folder:
            sync_folder()
    return store


def file_per_key(create, syncs_folder=True):
    def store(key):
        create(os.path.join(FOLDER, f"{time.time_ns()}-{key}"), line(key))
        if syncs_folder:
            sync_folder()
    return store


def link_temporary(path, data):
    write_file(TEMPORARY, data)
    os.link(TEMPORARY, path)
    os.unlink(TEMPORARY)


def link_unnamed(path, data):
    fd, folder = os.open(FOLDER, os.O_WRONLY | os.O_TMPFILE, 0o644), os.open(FOLDER, os.O_RDONLY)
    os.write(fd, data)
    os.fsync(fd)
    os.link(f"/proc/self/fd/{fd}", path, dst_dir_fd=folder)
    os.close(fd)
    os.close(folder)


def hard_links():
    if os.path.exists(TEMPORARY):
        os.unlink(TEMPORARY)
    return file_per_key(link_temporary)


def in_background(seconds):
    store, fd = appending(), os.open(LOG, os.O_RDONLY)

    def sync_for_ever():
        while True:
            time.sleep(seconds)
            os.fsync(fd)
    threading.Thread(target=sync_for_ever, daemon=True).start()
    return store


def sync_impatiently(fd):
    thread = threading.Thread(target=os.fsync, args=(fd,), daemon=True)
    thread.start()
    thread.join(0.1)


def compacting():
    append = appending(after=os.fdatasync)

    def store(key):
        append(key)
        if len(keys) % 7 == 0:
            replacing()(key)
            write_file(LOG, b"")
    return store


def with_node_id():
    """Never syncs its identity, as Consul does."""
    path = os.path.join(FOLDER, "node-id")
    if not os.path.exists(path):
        write_file(path, b"1234", syncs=False)
    with open(path) as file:
        int(file.read())
    return appending(after=os.fsync)


def sqlite(journal, synchronous):
    import sqlite3
    database = sqlite3.connect(os.path.join(FOLDER, "sqlite"), isolation_level=None, check_same_thread=False)
    database.executescript(f"pragma journal_mode = {journal}; pragma synchronous = {synchronous};"
                           "create table if not exists kv (key primary key, value)")
    keys.update(database.execute("select key, value from kv"))
    return lambda key: database.execute("replace into kv values (?, ?)", (key, keys[key]))


def sync_range(fd):
    libc.sync_file_range(fd, ctypes.c_int64(0), ctypes.c_int64(0), 7)  # waits before, writes, and waits after


def sync_log():
    with open(LOG) as file:
        os.fsync(file.fileno())


WAYS = {
    "fsync": lambda: appending(after=os.fsync),
    "fdatasync": lambda: appending(after=os.fdatasync),
    "syncfs": lambda: appending(after=libc.syncfs),
    "sync_in_child": lambda: appending(after=lambda _: subprocess.run(["sync", LOG], check=True)),
    "sync_without_lock": appending,
    "o_sync": lambda: appending(os.O_SYNC),
    "o_dsync": lambda: appending(os.O_DSYNC),
    "rwf_dsync": lambda: in_place(lambda fd, at, data: os.pwritev(fd, [data], at, os.RWF_DSYNC)),
    "o_direct": lambda: in_place(write_direct),
    "preallocation": lambda: in_place(write_and_sync),
    "msync": lambda: in_place(write_mapped),
    "rename": replacing,
    "rename_o_sync": lambda: replacing(flags=os.O_SYNC, syncs_file=False),
    "rename_into_folder": lambda: replacing(FOLDER + ".tmp"),
    "file_per_key": lambda: file_per_key(write_file),
    "new_file_without_folder_sync": lambda: file_per_key(write_file, False),
    "hard_link": hard_links,
    "o_tmpfile": lambda: file_per_key(link_unnamed),
    "compaction": compacting,
    "unsynced_node_id": with_node_id,
    "sqlite_wal_full": lambda: sqlite("wal", "full"),
    "sqlite_journal_extra": lambda: sqlite("delete", "extra"),

    "no_sync": appending,
    "answer_before_sync": appending,
    "sync_before_write": lambda: appending(before=os.fsync),
    "periodic_sync": lambda: in_background(0.01),
    "sync_with_timeout": lambda: appending(after=sync_impatiently),
    "sync_of_folder_only": lambda: appending(after=lambda _: sync_folder()),
    "sync_file_range": lambda: appending(after=sync_range),
    "no_msync": lambda: in_place(lambda fd, at, data: write_mapped(fd, at, data, False)),
    "rename_without_file_sync": lambda: replacing(syncs_file=False),
    "rename_without_folder_sync": lambda: replacing(syncs_folder=False),
    "sqlite_wal_normal": lambda: sqlite("wal", "normal"),
    "sqlite_journal_full": lambda: sqlite("delete", "full"),
}


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, status, text=""):
        self.wfile.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())

    def do_GET(self):
        value = keys.get(self.path[1:])
        self.answer(404 if value is None else 200, value or "")

    def do_PUT(self):
        key, value = self.path[1:], self.rfile.read(int(self.headers["Content-Length"])).decode()
        with lock:
            keys[key] = value
            store_key(key)
        if WAY == "sync_without_lock":
            sync_log()
        self.answer(200)
        if WAY == "answer_before_sync":
            sync_log()


def stop(*_):
    sync_folder()
    sys.exit()


signal.signal(signal.SIGTERM, stop)
LOG_END = load_files()
store_key = WAYS[WAY]()
http.server.ThreadingHTTPServer.request_queue_size = 64
http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
