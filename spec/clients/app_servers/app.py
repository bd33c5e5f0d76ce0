"""A WSGI application for app_servers.lua. app.mjs has the same routes."""
import json
import os
import time

from kvclient import Client

client = Client()
client.get("app/settings")  # opens a connection before the server forks its workers


def ready():
    return {}


def append(key, word):
    written = client.update(key, lambda value: f"{value or key} {word};")
    return {"worker": os.getpid(), "written": written, "read": client.get(key).value}


def hold(name, ttl, until_file):
    with client.lock(name, ttl=ttl) as lock:
        while not os.path.exists(until_file):
            time.sleep(0.05)
        return {"token": lock.token, "is_held": lock.is_held()}


ROUTES = {"/ready": ready, "/append": append, "/hold": hold}


def application(environ, start_response):
    arguments = json.loads(environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"])))
    body = json.dumps(ROUTES[environ["PATH_INFO"]](**arguments)).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
