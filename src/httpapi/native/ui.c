/* GET /ui/{file}: the files of the web page, which src/ui/README.md describes. GET / and GET /ui redirect to
 * it. */
#include "ui/ui.h"
#include "http/negotiation.h"
#include "httpapi/native/native.h"

/* These headers prevent the browser from loading anything from other hosts, running inline scripts, or showing the page
 * in a frame. So inline JavaScript in a value does not run, even if a bug inserts the value as HTML. */
#define PAGE_HEADERS                                                                                                   \
  "Vary: Accept-Encoding\r\n"                                                                                          \
  "X-Content-Type-Options: nosniff\r\n"                                                                                \
  "Referrer-Policy: no-referrer\r\n"                                                                                   \
  "Content-Security-Policy: default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'\r\n"

void route_ui(struct request *request) {
  struct httpapi *api = request->api;
  static const char folder[] = "/ui/";
  size_t folder_bytes = sizeof folder - 1;
  if (request->http->path.len < folder_bytes) {
    http_exchange_reply(request->exchange, 307, "text/html; charset=utf-8", bytes_of("Location: /ui/\r\n"),
                        bytes_of("The kvserver web page is at <a href=\"/ui/\">/ui/</a>.\n"));
    return;
  }
  struct bytes name = bytes_make(request->http->path.data + folder_bytes, request->http->path.len - folder_bytes);
  const struct ui_file *file = ui_file_find(name.len == 0 ? bytes_of("index.html") : name);
  if (file == NULL) {
    api_write_error(api, request->exchange, ERR_NOT_FOUND, "path: there is no such file; the web page is at /ui/");
  } else if (http_prefers(request->http, "Accept-Encoding", "gzip", "identity")) {
    http_exchange_reply(request->exchange, 200, ui_file_type(file), bytes_of(PAGE_HEADERS "Content-Encoding: gzip\r\n"),
                        bytes_make(file->gzip, file->gzip_bytes));
  } else {
    buffer_clear(&api->reply);
    ui_file_read(file, &api->reply);
    http_exchange_reply(request->exchange, 200, ui_file_type(file), bytes_of(PAGE_HEADERS), buffer_view(&api->reply));
  }
}
