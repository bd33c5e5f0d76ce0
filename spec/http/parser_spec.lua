-- Tests the HTTP parser: tables of input bytes and the expected outcome, for requests and responses.
--
-- A row is { title, bytes, outcome }. The outcome lists the parsed messages in order. If parsing fails, the status and
-- the error message follow. A row can omit the error message if it does not matter. Each input is parsed in one piece,
-- in two pieces, and byte by byte. The outcome must always be the same.
local http = require "native.http"

local MAX_BODY <const> = 1000
local HEAD_BYTES_MAX <const> = 32768
local HEADERS_MAX <const> = 100

local HOST <const> = "Host: h\r\n"
-- Outcomes of failures: the status and the error message.
local LINE <const> = "400 line: contains a control character, or LF without CR"
local CR_ALONE <const> = "400 line: contains CR without LF"
local REQUEST_LINE <const> = "400 request line: expected METHOD TARGET HTTP/1.1, separated by single spaces"
local VERSION <const> = "505 HTTP version: expected HTTP/1.1 or HTTP/1.0"
local FIELD <const> = "400 header: expected NAME: VALUE, without a space before the colon"
local FOLDED <const> = "400 header: a line must not begin with a space or a tab (obs-fold)"
local CHUNK_SIZE <const> = "400 chunk size: expected 1 to 16 hexadecimal digits"
local TOO_LONG <const> = "431 the head, or the trailer with all chunk extensions, exceeds 32768 bytes"

-- Size in bytes below which an input is split at every offset. Longer input is split at only about 30 offsets.
local ALWAYS_CUT_BELOW <const> = 1500

local function get(lines)
  return "GET / HTTP/1.1\r\n" .. HOST .. (lines or "") .. "\r\n"
end

local function put(lines, rest)
  return "PUT /k HTTP/1.1\r\n" .. HOST .. lines .. "\r\n" .. (rest or "")
end

local function chunked(rest)
  return put("Transfer-Encoding: chunked\r\n", rest)
end

local function response(head, rest)
  return "HTTP/1.1 " .. head .. "\r\n\r\n" .. (rest or "")
end

local function describe_message(event)
  local parts = {}
  if event.status then
    parts[1] = tostring(event.status)
  else
    parts[1] = event.method .. " " .. event.path .. (event.query ~= "" and "?" .. event.query or "")
  end
  if event.body ~= "" then
    parts[#parts + 1] = #event.body > 40 and ("[%d bytes]"):format(#event.body) or ("[%s]"):format(event.body)
  end
  if event.http_1_0 then parts[#parts + 1] = "1.0" end
  if not event.keep_alive then parts[#parts + 1] = "close" end
  return table.concat(parts, " ")
end

local function describe_event(event)
  if event.type == "failure" then return event.status .. " " .. event.text end
  if event.type == "continue" then return "continue" end
  return describe_message(event)
end

--- Feeds the pieces to a new parser and describes the outcome. "..." stands for an incomplete message at the end.
local function outcome(kind, pieces, setup)
  local parser = http.parser { kind = kind, max_body = MAX_BODY }
  if setup then setup(parser) end
  local actual = {}
  for _, piece in ipairs(pieces) do
    local events = parser:feed(piece)
    for _, event in ipairs(events) do
      if event.type ~= "head" then actual[#actual + 1] = describe_event(event) end
    end
    if #events > 0 and events[#events].type == "failure" then break end
  end
  if parser:in_message() then
    actual[#actual + 1] = "..."
    local event = parser:finish()
    if event.type == "message" then actual[#actual + 1] = describe_event(event) end
  end
  return table.concat(actual, " | ")
end

local function assert_outcome(expected, actual, cut)
  -- If `expected` ends with a status alone, the error message is not compared.
  if expected:match("^%d%d%d$") or expected:match("| %d%d%d$") then
    if actual:sub(1, #expected) == expected and actual:sub(#expected + 1, #expected + 1) == " " then return end
  end
  assert.are.equal(expected, actual, cut)
end

local function cuts_of(bytes)
  local step = #bytes < ALWAYS_CUT_BELOW and 1 or #bytes // 29
  local position = 1 - step
  return function()
    position = position + step
    if position < #bytes then return position end
  end
end

local function bytes_one_by_one(bytes)
  local pieces = {}
  for i = 1, #bytes do
    pieces[i] = bytes:sub(i, i)
  end
  return pieces
end

local function run_table(kind, rows)
  for _, row in ipairs(rows) do
    local title, bytes, expected, setup = row[1], row[2], row[3], row.setup
    it(title, function()
      local whole = outcome(kind, { bytes }, setup)
      assert_outcome(expected, whole, "in one piece")
      for cut in cuts_of(bytes) do
        local actual = outcome(kind, { bytes:sub(1, cut), bytes:sub(cut + 1) }, setup)
        assert.are.equal(whole, actual, "split after byte " .. cut)
      end
      assert.are.equal(whole, outcome(kind, bytes_one_by_one(bytes), setup), "byte by byte")
    end)
  end
end

local function padded_head(bytes_count)
  local empty = get "X: \r\n"
  return get("X: " .. ("x"):rep(bytes_count - #empty) .. "\r\n")
end

local function many_headers(count)
  return get(("X: y\r\n"):rep(count - 1)) -- get adds Host
end

describe("well-formed requests:", function()
  run_table("request", {
    { "a GET", get(), "GET /" },
    { "a query after the first question mark", "GET /a?b=c?d HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /a?b=c?d" },
    { "an empty query", "GET /a? HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /a" },
    { "percent-encoding is kept", "GET /a%2Fb%00%zz HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /a%2Fb%00%zz" },
    { "raw UTF-8 in the path, as curl sends it", "GET /k\u{fc} HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /k\u{fc}" },
    { "raw bytes in the query", "GET /?p=\u{e9}\xff HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /?p=\u{e9}\xff" },
    { "all punctuation that a path can contain", "GET /a-._~!$&'()*+,;=:@//.. HTTP/1.1\r\n" .. HOST .. "\r\n",
      "GET /a-._~!$&'()*+,;=:@//.." },
    { "a body of known length", put("Content-Length: 5\r\n", "hello"), "PUT /k [hello]" },
    { "a length of zero", put "Content-Length: 0\r\n", "PUT /k" },
    { "leading zeros in a length", put("Content-Length: 005\r\n", "hello"), "PUT /k [hello]" },
    { "spaces around a length", put("Content-Length:   5  \r\n", "hello"), "PUT /k [hello]" },
    { "no body without Content-Length", put "", "PUT /k" },
    { "a GET with a body", "GET / HTTP/1.1\r\n" .. HOST .. "Content-Length: 2\r\n\r\nab", "GET / [ab]" },
    { "a body of CR, LF and NUL", put("Content-Length: 4\r\n", "\r\n\0\n"), "PUT /k [\r\n\0\n]" },
    { "the largest allowed body", put("Content-Length: 1000\r\n", ("b"):rep(MAX_BODY)), "PUT /k [1000 bytes]" },
    { "chunks", chunked "5\r\nhello\r\n1\r\n!\r\n0\r\n\r\n", "PUT /k [hello!]" },
    { "only the last chunk", chunked "0\r\n\r\n", "PUT /k" },
    { "chunk sizes in upper and lower case", chunked "a\r\n0123456789\r\nB\r\n0123456789a\r\n0\r\n\r\n",
      "PUT /k [01234567890123456789a]" },
    { "leading zeros in a chunk size", chunked "0005\r\nhello\r\n0000\r\n\r\n", "PUT /k [hello]" },
    { "a chunk whose data looks like the last chunk", chunked "7\r\n0\r\n\r\nab\r\n0\r\n\r\n", "PUT /k [0\r\n\r\nab]" },
    { "a chunk extension", chunked "5;a=b\r\nhello\r\n0;c\r\n\r\n", "PUT /k [hello]" },
    { "a quoted chunk extension", chunked '5;a="b c"\r\nhello\r\n0\r\n\r\n', "PUT /k [hello]" },
    { "a trailer, which is ignored", chunked "0\r\nX-Sum: 1\r\nY:\r\n\r\n", "PUT /k" },
    { "Connection: close in a trailer is ignored", chunked "0\r\nConnection: close\r\n\r\n", "PUT /k" },
    { "Transfer-Encoding in capitals", put("TRANSFER-ENCODING: CHUNKED\r\n", "1\r\na\r\n0\r\n\r\n"), "PUT /k [a]" },
    { "the largest allowed chunked body", chunked("3E8\r\n" .. ("b"):rep(MAX_BODY) .. "\r\n0\r\n\r\n"),
      "PUT /k [1000 bytes]" },
    { "an empty header value", get "X:\r\n", "GET /" },
    { "a header value of spaces and tabs", get "X: \t \r\n", "GET /" },
    { "a header without a space after the colon", get "X:y\r\n", "GET /" },
    { "header bytes above ASCII", get "X: \u{fc}\xff\r\n", "GET /" },
    { "all punctuation that a header name can contain", get "!#$%&'*+-.^_`|~09azAZ: y\r\n", "GET /" },
    { "an empty Host", "GET / HTTP/1.1\r\nHost:\r\n\r\n", "GET /" },
    { "an address as Host", "GET / HTTP/1.1\r\nHost: [::1]:7000\r\n\r\n", "GET /" },
    { "empty lines before a request", "\r\n\r\n" .. get(), "GET /" },
    { "an empty line between requests", get() .. "\r\n" .. get(), "GET / | GET /" },
    { "three requests in one piece",
      get() .. put("Content-Length: 1\r\n", "x") .. get(), "GET / | PUT /k [x] | GET /" },
    { "a target in absolute form", "GET http://h:80/a?b HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /a?b" },
    { "a target in absolute form without a path", "GET HTTP://h HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /" },
    { "a target in absolute form with only a query", "GET https://h?b HTTP/1.1\r\n" .. HOST .. "\r\n", "GET /?b" },
    { "OPTIONS *", "OPTIONS * HTTP/1.1\r\n" .. HOST .. "\r\n", "OPTIONS *" },
    { "an unknown method", "FROB /a HTTP/1.1\r\n" .. HOST .. "\r\n", "FROB /a" },
    { "methods are case-sensitive", "get /a HTTP/1.1\r\n" .. HOST .. "\r\n", "get /a" },
    { "CONNECT to a path does not open a tunnel", "CONNECT /a HTTP/1.1\r\n" .. HOST .. "\r\n" .. get(),
      "CONNECT /a | GET /" },
    { "Upgrade is ignored", get "Connection: Upgrade\r\nUpgrade: websocket\r\n" .. get(), "GET / | GET /" },
    { "Upgrade is ignored in a request with a body",
      put("Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 2\r\n", "ab") .. get(), "PUT /k [ab] | GET /" },
    { "methods of RTSP are accepted", "DESCRIBE /a HTTP/1.1\r\n" .. HOST .. "\r\n" .. get(), "DESCRIBE /a | GET /" },
    { "HTTP/1.0 closes the connection", "GET / HTTP/1.0\r\n\r\n", "GET / 1.0 close" },
    { "HTTP/1.0 with keep-alive", "GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n", "GET / 1.0" },
    { "Connection: close", get "Connection: close\r\n", "GET / close" },
    { "close in a list, in capitals", get "Connection: TE , CLOSE\r\n", "GET / close" },
    { "close has precedence over keep-alive", get "Connection: keep-alive, close\r\n", "GET / close" },
    { "Connection: closed does not close", get "Connection: closed\r\n", "GET /" },
    { "bytes after a request with Connection: close are refused", get "Connection: close\r\n" .. get(),
      "GET / close | 400 there are unexpected bytes after the last message of the connection" },
    { "Expect: 100-continue", put("Expect: 100-Continue\r\nContent-Length: 2\r\n", "ab"), "continue | PUT /k [ab]" },
    { "Expect: 100-continue with chunks",
      put("Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n", "1\r\na\r\n0\r\n\r\n"), "continue | PUT /k [a]" },
    { "Expect: 100-continue without a body", put "Expect: 100-continue\r\n", "PUT /k" },
    { "Expect is ignored in HTTP/1.0",
      "PUT /k HTTP/1.0\r\nExpect: x\r\nContent-Length: 1\r\n\r\na", "PUT /k [a] 1.0 close" },
    { "a head of the largest allowed size", padded_head(HEAD_BYTES_MAX), "GET /" },
    { "the size limit applies to head and trailer separately",
      put("Transfer-Encoding: chunked\r\nX: " .. ("x"):rep(20000) .. "\r\n",
        "0\r\nX: " .. ("x"):rep(20000) .. "\r\n\r\n"),
      "PUT /k" },
    { "the limit of fields applies to head and trailer separately",
      put("Transfer-Encoding: chunked\r\n" .. ("X: y\r\n"):rep(60), "0\r\n" .. ("X: y\r\n"):rep(60) .. "\r\n"),
      "PUT /k" },
    { "the largest allowed number of headers", many_headers(HEADERS_MAX), "GET /" },
    { "an incomplete head", get():sub(1, -3), "..." },
    { "an incomplete body", put("Content-Length: 5\r\n", "hell"), "..." },
    { "an incomplete chunked body", chunked "5\r\nhello\r\n0\r\n", "..." },
    { "nothing but empty lines", "\r\n\r\n\r", "" },
  })
end)

describe("refused request lines:", function()
  run_table("request", {
    { "a bare LF at the end", "GET / HTTP/1.1\n" .. HOST .. "\r\n", LINE },
    { "CR without LF at the end", "GET / HTTP/1.1\rHost: h\r\n\r\n", CR_ALONE },
    { "two spaces before the target", "GET  / HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "a tab before the target", "GET\t/ HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "two spaces before the version", "GET /  HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "a space after the version", "GET / HTTP/1.1 \r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "a space before the method", " GET / HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "no target", "GET HTTP/1.1\r\n" .. HOST .. "\r\n", "400" },
    { "no version (HTTP/0.9)", "GET /\r\n\r\n", REQUEST_LINE },
    { "HTTP/0.9 as the version", "GET / HTTP/0.9\r\n\r\n", VERSION },
    { "HTTP/1.2", "GET / HTTP/1.2\r\n" .. HOST .. "\r\n", VERSION },
    { "HTTP/2.0", "GET / HTTP/2.0\r\n" .. HOST .. "\r\n", VERSION },
    { "HTTP/2", "GET / HTTP/2\r\n" .. HOST .. "\r\n", VERSION },
    { "the preface of HTTP/2", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", VERSION },
    { "HTTP/1.10", "GET / HTTP/1.10\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "HTTP/11.1", "GET / HTTP/11.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "the version in lower case", "GET / http/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "RTSP", "GET / RTSP/1.0\r\n\r\n", REQUEST_LINE },
    { "ICE", "SOURCE / ICE/1.0\r\n\r\n", REQUEST_LINE },
    { "NUL in the target", "GET /a\0b HTTP/1.1\r\n" .. HOST .. "\r\n", LINE },
    { "a tab in the target", "GET /a\tb HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "DEL in the target", "GET /\x7f HTTP/1.1\r\n" .. HOST .. "\r\n", LINE },
    { "a fragment in the target", "GET /a#b HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "a path without a leading slash", "GET a HTTP/1.1\r\n" .. HOST .. "\r\n", "400" },
    { "another scheme", "GET ftp://h/a HTTP/1.1\r\n" .. HOST .. "\r\n",
      "400 request target: expected a path or an http URL" },
    { "a scheme without a host", "GET http:///a HTTP/1.1\r\n" .. HOST .. "\r\n", "400" },
    { "GET *", "GET * HTTP/1.1\r\n" .. HOST .. "\r\n", "400 request target: * is allowed only with OPTIONS" },
    { "** for OPTIONS", "OPTIONS ** HTTP/1.1\r\n" .. HOST .. "\r\n", "400" },
    { "CONNECT to an authority", "CONNECT h:80 HTTP/1.1\r\n" .. HOST .. "\r\n", "400" },
    { "a method with a character that is not allowed", "GE(T / HTTP/1.1\r\n" .. HOST .. "\r\n", REQUEST_LINE },
    { "the first message of a TLS handshake", "\x16\x03\x01\x02\x00\x01\x00", LINE },
    { "a bare LF before a request", "\n" .. get(), LINE },
    { "CR without LF before a request", "\r" .. get(), CR_ALONE },
    { "a response", "HTTP/1.1 200 OK\r\n\r\n", REQUEST_LINE },
    { "a target that is too long", "GET /" .. ("a"):rep(HEAD_BYTES_MAX), TOO_LONG },
    { "a method that is too long", ("A"):rep(HEAD_BYTES_MAX + 1), TOO_LONG },
    { "too many empty lines", ("\r\n"):rep(HEAD_BYTES_MAX // 2 + 1), TOO_LONG },
  })
end)

describe("refused header fields:", function()
  run_table("request", {
    { "a bare LF after a value", get "X: a\nY: b\r\n", LINE },
    { "a bare LF ends the head", "GET / HTTP/1.1\r\nHost: h\r\n\n", LINE },
    { "CR without LF in a value", get "X: a\rb\r\n", CR_ALONE },
    { "CR CR LF", get "X: a\r\r\n", CR_ALONE },
    { "CR without LF ends the head",
      "GET / HTTP/1.1\r\nHost: h\r\n\rGET /b HTTP/1.1\r\n\r\n", CR_ALONE },
    { "NUL in a value", get "X: a\0b\r\n", LINE },
    { "DEL in a value", get "X: a\x7fb\r\n", LINE },
    { "a form feed in a value", get "X: a\fb\r\n", LINE },
    { "an escape character in a value", get "X: \x1b[31m\r\n", LINE },
    { "obs-fold with a space", get "X: a\r\n b\r\n", FOLDED },
    { "obs-fold with a tab", get "X: a\r\n\tb\r\n", FOLDED },
    { "obs-fold before chunked", put("Transfer-Encoding:\r\n chunked\r\n", "0\r\n\r\n"),
      FOLDED },
    { "a space before the first header", "GET / HTTP/1.1\r\n Host: h\r\n\r\n",
      FOLDED },
    { "a space before the colon", get "X : y\r\n", FIELD },
    { "a tab before the colon", get "X\t: y\r\n", FIELD },
    { "Content-Length with a space before the colon", put("Content-Length : 5\r\n", "hello"), FIELD },
    { "Transfer-Encoding with a space before the colon", put("Transfer-Encoding : chunked\r\n", "0\r\n\r\n"), FIELD },
    { "a space inside a name", get "X Y: z\r\n", FIELD },
    { "no colon", get "X\r\n", FIELD },
    { "no name", get ": y\r\n", FIELD },
    { "NUL in a name", get "X\0: y\r\n", LINE },
    { "a byte above ASCII in a name", get "X\xff: y\r\n", FIELD },
    { "a vertical tab before Transfer-Encoding", put("\vTransfer-Encoding: chunked\r\n", "0\r\n\r\n"), LINE },
    { "a control byte before the value of Transfer-Encoding",
      put("Transfer-Encoding: \vchunked\r\n", "0\r\n\r\n"), LINE },
    { "a quote in a name", get 'X": y\r\n', FIELD },
    { "a head that is one byte too long", padded_head(HEAD_BYTES_MAX + 1), TOO_LONG },
    { "a value that is too long", "GET / HTTP/1.1\r\n" .. HOST .. "X: " .. ("x"):rep(HEAD_BYTES_MAX), TOO_LONG },
    { "more header fields than allowed", many_headers(HEADERS_MAX + 1),
      "431 the message has more than 100 header fields" },
    { "no Host", "GET / HTTP/1.1\r\n\r\n", "400 Host: the header is missing" },
    { "two Hosts", get "Host: h\r\n", "400 Host: expected only once" },
    { "two different Hosts in HTTP/1.0", "GET / HTTP/1.0\r\nHost: a\r\nHOST: b\r\n\r\n",
      "400 Host: expected only once" },
    { "a Host with a path", "GET / HTTP/1.1\r\nHost: h/a\r\n\r\n", "400 Host: expected HOST or HOST:PORT" },
    { "a Host with a space", "GET / HTTP/1.1\r\nHost: a b\r\n\r\n", "400 Host: expected HOST or HOST:PORT" },
    { "a Host with a user name", "GET / HTTP/1.1\r\nHost: u@h\r\n\r\n",
      "400 Host: expected HOST or HOST:PORT" },
    { "an unknown expectation", put("Expect: 200-ok\r\nContent-Length: 1\r\n", "a"),
      "417 Expect: only 100-continue is supported" },
    { "an unknown expectation without a body", get "Expect: tea\r\n", "417 Expect: only 100-continue is supported" },
    { "two expectations", put("Expect: 100-continue\r\nExpect: 100-continue\r\nContent-Length: 1\r\n", "a"),
      "417 Expect: only 100-continue is supported" },
  })
end)

describe("refused values of Content-Length:", function()
  run_table("request", {
    { "with a plus sign", put("Content-Length: +5\r\n", "hello"), "400" },
    { "negative", put("Content-Length: -5\r\n", "hello"), "400" },
    { "hexadecimal", put("Content-Length: 0x5\r\n", "hello"), "400" },
    { "with a fraction", put("Content-Length: 5.0\r\n", "hello"), "400" },
    { "with an exponent", put("Content-Length: 1e1\r\n", "hello"), "400" },
    { "with a space inside", put("Content-Length: 1 0\r\n", "hello"), "400" },
    { "with an underscore", put("Content-Length: 1_0\r\n", "hello"), "400" },
    { "empty", put("Content-Length:\r\n", "hello"), "400" },
    { "only spaces and a tab", put("Content-Length:  \t\r\n", "hello"), "400" },
    { "a word", put("Content-Length: five\r\n", "hello"),
      "400 Content-Length, Transfer-Encoding: expected only one such header, with a number or with chunked" },
    { "a list of two equal lengths", put("Content-Length: 5, 5\r\n", "hello"), "400" },
    { "a list of two different lengths", put("Content-Length: 5,6\r\n", "hello"), "400" },
    { "two headers with the same length", put("Content-Length: 5\r\nContent-Length: 5\r\n", "hello"), "400" },
    { "two headers with different lengths", put("Content-Length: 5\r\ncontent-length: 6\r\n", "hello"), "400" },
    { "2^64", put("Content-Length: 18446744073709551616\r\n", "x"), "400" },
    { "2^64 + 5, which would overflow to 5", put("Content-Length: 18446744073709551621\r\n", "hello"), "400" },
    { "a number of 40 digits", put("Content-Length: " .. ("9"):rep(40) .. "\r\n", "x"), "400" },
    { "2^63", put("Content-Length: 9223372036854775808\r\n", "x"),
      "413 the body of 9223372036854775808 bytes exceeds --max-body-bytes 1000" },
    { "one byte over the limit", put("Content-Length: 1001\r\n", ""),
      "413 the body of 1001 bytes exceeds --max-body-bytes 1000" },
    { "over the limit, with Expect: 100-continue", put("Expect: 100-continue\r\nContent-Length: 1001\r\n"),
      "413 the body of 1001 bytes exceeds --max-body-bytes 1000" },
    { "before Transfer-Encoding", put("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"), "400" },
    { "after Transfer-Encoding", put("Transfer-Encoding: chunked\r\nContent-Length: 5\r\n", "0\r\n\r\n"), "400" },
    { "zero, before Transfer-Encoding",
      put("Content-Length: 0\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"), "400" },
  })
end)

describe("refused values of Transfer-Encoding:", function()
  run_table("request", {
    { "gzip before chunked", put("Transfer-Encoding: gzip, chunked\r\n", "0\r\n\r\n"),
      "501 Transfer-Encoding: only chunked is supported" },
    { "chunked before gzip", put("Transfer-Encoding: chunked, gzip\r\n", "0\r\n\r\n"), "400" },
    { "gzip alone", put("Transfer-Encoding: gzip\r\n", "x"), "400" },
    { "identity", put("Transfer-Encoding: identity\r\n", "x"), "400" },
    { "xchunked", put("Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"), "400" },
    { "chunkedx", put("Transfer-Encoding: chunkedx\r\n", "0\r\n\r\n"), "400" },
    { "in quotes", put('Transfer-Encoding: "chunked"\r\n', "0\r\n\r\n"), "400" },
    { "with a parameter", put("Transfer-Encoding: chunked;a=b\r\n", "0\r\n\r\n"), "400" },
    { "with a trailing comma", put("Transfer-Encoding: chunked,\r\n", "0\r\n\r\n"), "400" },
    { "empty", put("Transfer-Encoding:\r\n", "x"), "400" },
    { "two headers with chunked",
      put("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"), "400" },
    { "chunked twice in one field", put("Transfer-Encoding: chunked, chunked\r\n", "0\r\n\r\n"), "400" },
    { "identity and chunked in two headers",
      put("Transfer-Encoding: identity\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"), "400" },
    { "in HTTP/1.0", "PUT /k HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
      "400 Transfer-Encoding: expected only in HTTP/1.1" },
  })
end)

describe("refused chunked bodies:", function()
  run_table("request", {
    { "a size with 0x", chunked "0x5\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a size with a sign", chunked "+5\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a negative size", chunked "-5\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a space before the size", chunked " 5\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a space after the size", chunked "5 \r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a space before the extension", chunked "5 ;a\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "no size", chunked "\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "no size, but an extension", chunked ";a\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a bare LF after the size", chunked "5\nhello\r\n0\r\n\r\n", LINE },
    { "CR without LF after the size", chunked "5\rhello\r\n0\r\n\r\n", CR_ALONE },
    { "a letter in the size", chunked "5g\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "an underscore in the size", chunked "1_0\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a size of 17 digits", chunked "00000000000000005\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a size that overflows 64 bits", chunked "10000000000000005\r\nhello\r\n0\r\n\r\n", CHUNK_SIZE },
    { "a size of 2^64 - 1", chunked "ffffffffffffffff\r\n",
      "413 the body of at least 18446744073709551615 bytes exceeds --max-body-bytes 1000" },
    { "sizes whose sum overflows 64 bits", chunked "5\r\nhello\r\nffffffffffffffff\r\n",
      "413 the body of at least 18446744073709551615 bytes exceeds --max-body-bytes 1000" },
    { "a single chunk over the limit", chunked "3E9\r\n",
      "413 the body of at least 1001 bytes exceeds --max-body-bytes 1000" },
    { "several chunks over the limit in total", chunked("3E8\r\n" .. ("b"):rep(1000) .. "\r\n1\r\n"),
      "413 the body of at least 1001 bytes exceeds --max-body-bytes 1000" },
    { "a bare LF in an extension", chunked "5;a\nhello\r\n0\r\n\r\n", LINE },
    { "a bare LF in a quoted extension", chunked '5;a="\n"\r\nhello\r\n0\r\n\r\n', LINE },
    { "CR without LF in an extension", chunked "5;a\rb\r\nhello\r\n0\r\n\r\n", CR_ALONE },
    { "NUL in an extension", chunked "5;\0\r\nhello\r\n0\r\n\r\n", "400" },
    { "data that is longer than the chunk size", chunked "4\r\nhello\r\n0\r\n\r\n",
      "400 chunk: expected CRLF after its data" },
    { "data that is shorter than the chunk size", chunked "6\r\nhello\r\n0\r\n\r\n", LINE },
    { "a bare LF after the data", chunked "5\r\nhello\n0\r\n\r\n", LINE },
    { "CR without LF after the data", chunked "5\r\nhello\r0\r\n\r\n", CR_ALONE },
    { "a bare LF in a trailer", chunked "0\r\nX: y\n\r\n", LINE },
    { "a bare LF ends the trailer", chunked "0\r\n\n", LINE },
    { "obs-fold in a trailer", chunked "0\r\nX: y\r\n z\r\n\r\n",
      FOLDED },
    { "a space before the colon in a trailer", chunked "0\r\nX : y\r\n\r\n", FIELD },
    { "a request where the trailer is expected", chunked "0\r\nGET / HTTP/1.1\r\n\r\n", FIELD },
    { "a trailer that is too long", chunked("0\r\nX: " .. ("x"):rep(HEAD_BYTES_MAX)), TOO_LONG },
    { "too many fields in a trailer", chunked("0\r\n" .. ("X: y\r\n"):rep(HEADERS_MAX + 1)),
      "431 the message has more than 100 header fields" },
    { "an extension that is too long", chunked("1;" .. ("x"):rep(HEAD_BYTES_MAX + 1)), TOO_LONG },
    { "extensions that are too long in total", chunked(("1;%s\r\na\r\n"):format(("x"):rep(HEAD_BYTES_MAX // 4)):rep(4)),
      TOO_LONG },
  })
end)

describe("responses:", function()
  local function expect_head(parser)
    parser:expect_head()
  end
  run_table("response", {
    { "with a length", response("200 OK\r\nContent-Length: 2", "{}"), "200 [{}]" },
    { "with chunks", response("200 OK\r\nTransfer-Encoding: chunked", "2\r\n{}\r\n0\r\n\r\n"), "200 [{}]" },
    { "two responses in one piece",
      response("404 Not Found\r\nContent-Length: 0") .. response("200 OK\r\nContent-Length: 1", "a"),
      "404 | 200 [a]" },
    { "an empty reason phrase", response("200 \r\nContent-Length: 0"), "200" },
    { "no reason phrase", response("200\r\nContent-Length: 0"), "200" },
    { "204 has no body", response("204 No Content") .. response("200 OK\r\nContent-Length: 0"), "204 | 200" },
    { "304 has no body, even with a Content-Length", response("304 Not Modified\r\nContent-Length: 9") ..
      response("200 OK\r\nContent-Length: 0"), "304 | 200" },
    { "100 comes before the final response",
      response("100 Continue") .. response("200 OK\r\nContent-Length: 0"), "100 | 200" },
    { "a body that ends with the connection", response("200 OK", "abc"), "... | 200 [abc] close" },
    { "the largest allowed body without a length", response("200 OK", ("x"):rep(MAX_BODY)),
      "... | 200 [1000 bytes] close" },
    { "an empty body that ends with the connection", response("200 OK"), "... | 200 close" },
    { "a body that ends too early", response("200 OK\r\nContent-Length: 5", "abc"), "..." },
    { "Connection: close", response("200 OK\r\nConnection: close\r\nContent-Length: 0"), "200 close" },
    { "HTTP/1.0", "HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n", "200 1.0 close" },
    { "the response to HEAD has no body",
      response("200 OK\r\nContent-Length: 5") .. response("200 OK\r\nContent-Length: 1", "a"),
      "200 | 200 [a]", setup = expect_head },
    { "the response to HEAD can follow a 100",
      response("100 Continue") .. response("200 OK\r\nContent-Length: 5") .. response("200 OK\r\nContent-Length: 1",
      "a"),
      "100 | 200 | 200 [a]", setup = expect_head },
    { "the response to HEAD can omit the length", response("200 OK") .. response("200 OK\r\nContent-Length: 1", "a"),
      "200 | 200 [a]", setup = expect_head },
    { "two lengths", response("200 OK\r\nContent-Length: 1\r\nContent-Length: 1", "a"), "400" },
    { "both framings", response("200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked", "a"), "400" },
    { "a bare LF", "HTTP/1.1 200 OK\nContent-Length: 0\r\n\r\n", LINE },
    { "a bare CR", "HTTP/1.1 200 OK\rContent-Length: 0\r\n\r\n", CR_ALONE },
    { "obs-fold", response("200 OK\r\nX: y\r\n z"), FOLDED },
    { "HTTP/2.0", "HTTP/2.0 200 OK\r\nContent-Length: 0\r\n\r\n",
      "400 status line: expected HTTP/1.1" },
    { "HTTP/0.9", "HTTP/0.9 200 OK\r\nContent-Length: 0\r\n\r\n",
      "400 status line: expected HTTP/1.1" },
    { "a status below 100", response("099 X\r\nContent-Length: 0"), "400" },
    { "a status above 599", response("600 X\r\nContent-Length: 0"),
      "400 status: expected 100 to 599" },
    { "a status of four digits", response("2000 X\r\nContent-Length: 0"), "400 status: expected 100 to 599" },
    { "a status of two digits", response("20 X\r\nContent-Length: 0"), "400 status: expected 100 to 599" },
    { "a body over the limit", response("200 OK\r\nContent-Length: 1001"),
      "413 the body of 1001 bytes exceeds --max-body-bytes 1000" },
    { "a body without length over the limit", response("200 OK", ("x"):rep(1001)),
      "413 the body of at least 1001 bytes exceeds --max-body-bytes 1000" },
    { "a request", get(), "400" },
  })
end)

describe("the set of allowed bytes", function()
  --- Returns all bytes that the parser accepts in place of @ in `template`, as one string.
  local function accepted(template)
    local bytes = {}
    for byte = 0, 255 do
      local char = string.char(byte)
      local request = template:gsub("@", function() return char end)
      local event = http.parser { kind = "request" }:feed(request)[1]
      if event and event.type == "message" then bytes[#bytes + 1] = char end
    end
    return table.concat(bytes)
  end

  --- Returns all bytes that match a character class of a Lua pattern, as one string.
  local function class(pattern)
    local bytes = {}
    for byte = 0, 255 do
      local char = string.char(byte)
      if char:find(pattern) then bytes[#bytes + 1] = char end
    end
    return table.concat(bytes)
  end

  it("in a method is the set of token characters", function()
    assert.are.equal(class "[%w!#$%%&'*+%-.^_`|~]", accepted("A@ / HTTP/1.1\r\n" .. HOST .. "\r\n"))
  end)

  it("in a path excludes spaces, control characters and #", function()
    assert.are.equal(class "[\x21\x22\x24-\x7e\x80-\xff]", accepted("GET /@ HTTP/1.1\r\n" .. HOST .. "\r\n"))
  end)

  it("in a header name is the set of token characters; a colon ends the name", function()
    assert.are.equal(class "[%w!#$%%&'*+%-.^_`|~:]", accepted(get "A@B: c\r\n"))
  end)

  it("in a header value excludes control characters other than tab", function()
    assert.are.equal(class "[\t\x20-\x7e\x80-\xff]", accepted(get "A: b@c\r\n"))
  end)

  it("in Host is the set of characters that RFC 3986 allows in a host and a port", function()
    assert.are.equal(class "[%w%-._~%%!$&'()*+,;=:%[%]]", accepted "GET / HTTP/1.1\r\nHost: a@b\r\n\r\n")
  end)
end)

describe("http.parser", function()
  it("returns header fields in their original order and case, with white space around the values removed", function()
    local parser = http.parser { kind = "request" }
    local message = parser:feed(get "X-a:  b c\t\r\nx-A:\r\n")[1]
    assert.are.same({
      { name = "Host", value = "h" },
      { name = "X-a", value = "b c" },
      { name = "x-A", value = "" },
    }, message.headers)
  end)

  it("returns the number of bytes that it consumed", function()
    local parser = http.parser { kind = "request" }
    local _, used = parser:feed(get() .. get())
    assert.are.equal(2 * #get(), used)
  end)

  it("reports in_message from the first to the last byte of a message, but not for empty lines before it", function()
    local parser = http.parser { kind = "request" }
    assert.is_false(parser:in_message())
    parser:feed "\r\n"
    assert.is_false(parser:in_message())
    parser:feed "P"
    assert.is_true(parser:in_message())
    parser:feed(put("Content-Length: 1\r\n"):sub(2))
    assert.is_true(parser:in_message())
    parser:feed "x"
    assert.is_false(parser:in_message())
  end)

  it("reports the same failure again when more bytes follow", function()
    local parser = http.parser { kind = "request" }
    local first = parser:feed "\n"[1]
    local second = parser:feed(get())[1]
    assert.are.same(first, second)
    assert.are.equal("failure", parser:finish().type)
  end)

  it("fails if the connection ends inside a message, but not between messages", function()
    local parser = http.parser { kind = "request" }
    assert.is_nil(parser:finish())
    parser:feed(get())
    assert.is_nil(parser:finish())
    parser:feed "GET"
    local failure = parser:finish()
    assert.are.equal("400 the connection ended inside a message", describe_event(failure))
  end)

  it("reports the head of a large or chunked body once, before the body is read", function()
    local function count_heads(bytes)
      local count = 0
      for _, event in ipairs(http.parser { kind = "request" }:feed(bytes)) do
        if event.type == "head" then count = count + 1 end
      end
      return count
    end
    assert.are.equal(0, count_heads(put("Content-Length: 8192\r\n")))
    assert.are.equal(1, count_heads(put("Content-Length: 8193\r\n")))
    assert.are.equal(1, count_heads(chunked ""))
    assert.are.equal(1, count_heads(chunked "1\r\na\r\n1\r\nb\r\n0\r\n\r\n"))
  end)

  it("still parses messages after trim has released its memory", function()
    local parser = http.parser { kind = "request" }
    parser:feed(many_headers(HEADERS_MAX) .. put("Content-Length: 20000\r\n", ("x"):rep(20000)))
    parser:trim()
    local events = parser:feed(many_headers(HEADERS_MAX) .. put("Content-Length: 3\r\n", "abc"))
    assert.are.equal("GET /", describe_event(events[1]))
    assert.are.equal("PUT /k [abc]", describe_event(events[2]))
  end)

  it("keeps a partial message when trim is called", function()
    local parser = http.parser { kind = "request" }
    parser:feed(put("Content-Length: 20000\r\n", ("x"):rep(19999)))
    parser:trim()
    assert.are.equal(("x"):rep(20000), parser:feed("x")[1].body)
  end)

  it("raises an error for an invalid option", function()
    assert.has_error(function() http.parser { kind = "both" } end)
    assert.has_error(function() http.parser { max_body = -1 } end)
  end)
end)
