"""Prints the changes of config/ from an event stream, and resumes after failures. Needs the package requests."""
import json, time, requests

headers = {"Accept": "text/event-stream", "Last-Event-ID": ""}
while True:
    try:
        with requests.get("http://127.0.0.1:7000/watch?prefix=config/", headers=headers, stream=True,
                          timeout=40) as response:
            if 400 <= response.status_code < 500 and response.status_code != 429:
                raise SystemExit(response.text)  # such as 410: changes are missing, so read the keys again
            event = {}
            for line in response.iter_lines(decode_unicode=True) if response.ok else []:
                if line:
                    name, _, value = line.partition(": ")
                    event[name] = value
                elif event:  # only an empty line shows that the event is complete
                    print(json.loads(event["data"]), flush=True)
                    headers["Last-Event-ID"] = event.get("id", headers["Last-Event-ID"])
                    event = {}
    except requests.RequestException:
        pass  # the node is down or silent
    time.sleep(1)
