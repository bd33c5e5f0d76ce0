// @ts-check
// Reads a stream of server-sent events with fetch, because an EventSource cannot send the access token.
import { getStream } from "./api.js";

/** @typedef {{id: string, event: string, data: string}} ServerEvent */

/**
 * Yields the events of a stream until it ends. Throws an ApiError if the node refuses the request.
 * @param {string} path
 * @param {AbortSignal} signal closes the stream
 * @returns {AsyncGenerator<ServerEvent>}
 */
export async function* readEvents(path, signal) {
  const response = await getStream(path, signal, { Accept: "text/event-stream" });
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let event = { id: "", event: "", data: "" }, unfinished = "";
  for (let chunk; !(chunk = await reader.read()).done;) {
    const lines = chunk.value.split("\n");
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop() ?? "";
    for (const line of lines) {
      signal.throwIfAborted();
      if (line === "") {
        yield event;
        event = { id: "", event: "", data: "" };
      } else {
        const colon = line.indexOf(": ");
        event = { ...event, [line.slice(0, colon)]: line.slice(colon + 2) };
      }
    }
  }
}
