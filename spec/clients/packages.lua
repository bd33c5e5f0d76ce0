-- Installs scenarios/clients/ with pip and npm into empty projects, without a registry: `make test-client-packages`.
-- Each project then runs a program against real nodes, and checks its types.
local clients = require "spec.support.clients"
local files = require "kvserver.base.files"
local make_install = require "spec.support.make_install"
local uv = require "luv"
local version = require "kvserver.version"

local MANAGERS <const> = {
  {
    name = "pip",
    prepare = "/usr/bin/python3 -m venv venv",
    sources = {
      { "the folder", 'pip install "$CLIENTS"' },
      { "the installed examples", 'pip install "$EXAMPLES"' },
      { "a source archive", '/usr/bin/python3 -m build --no-isolation --sdist -o . "$CLIENTS"; pip install *.tar.gz' },
      { "a wheel", 'pip wheel "$CLIENTS"; pip install *.whl' },
      { "a git URL", 'pip install "git+file://$CHECKOUT#subdirectory=scenarios/clients"' },
    },
    print_version = "pip show kvserver-client | sed -n 's/^Version: //p'",
    file = "program.py",
    check = "/usr/bin/python3 -m mypy --strict --python-executable venv/bin/python program.py",
    run = "python program.py",
    program = [[
from kvclient import Client, Entry, Error, Lock, kv

def paint(client: Client, lock: Lock) -> Entry:
    client.put("colour", "red", if_unchanged=lock)
    client.update("colour", lambda value: (value or "").upper())
    return client.get("colour")

client = Client(timeout=60)
try:
    with client.lock("painter") as lock:
        print(paint(client, lock).value, kv("GET", "/kv/colour")["value"])
except Error as error:
    print(error.code)
]],
    mistakes = {
      { "client.get(1)", 'incompatible type "int"' },
      { 'client.put("a", "b", tll=1)', 'Unexpected keyword argument "tll"' },
      { 'client.get("a").value.upper()', '"None" of' },
    },
  },
  {
    name = "npm",
    prepare = "echo {} >package.json",
    sources = {
      { "the folder", 'npm install "$CLIENTS"' },
      { "the installed examples", 'npm install "./$(npm pack --silent "$EXAMPLES")"' },
      { "an archive", 'npm pack "$CLIENTS"; npm install ./*.tgz' },
    },
    print_version = "jq -r .version node_modules/kvserver-client/package.json",
    file = "program.mts",
    check = '"$TSC" --strict --target es2022 --module nodenext program.mts', -- the project has no @types/node
    run = "node program.mjs",
    program = [[
import { Client, type Entry, Error, type Lock, kv } from "kvserver-client";

async function paint(client: Client, lock: Lock): Promise<Entry> {
  await client.put("colour", "red", { ifUnchanged: lock });
  await client.update("colour", value => (value ?? "").toUpperCase());
  return client.get("colour");
}

const client = new Client(undefined, { timeout: 60 });
try {
  const entry = await client.lock("painter", {}, lock => paint(client, lock));
  console.log(entry.value, (await kv("GET", "/kv/colour")).value);
} catch (error) {
  console.log(error instanceof Error ? error.code : error);
}
]],
    mistakes = {
      { "client.get(1);", "type 'number' is not assignable" },
      { 'client.put("a", "b", { tll: 1 });', "'tll' does not exist" },
      { '(await client.get("a")).value.toUpperCase();', "possibly 'null'" },
    },
  },
}

-- Returns the arguments that run shell commands in the project, with its Python environment.
local function in_project(commands)
  return { "sh", "-ec", 'cd project; PATH="$PWD/venv/bin:$PATH"; ' .. commands }
end

describe("kvserver-client", function()
  local site, examples

  setup(function()
    site = clients.site()
    local home <const> = site.home.path
    for name, value in pairs {
      KVSERVER_ENDPOINTS = site.address,
      CHECKOUT = home .. "/checkout",
      CLIENTS = home .. "/checkout/scenarios/clients",
      EXAMPLES = home .. "/usr/share/doc/kvserver/examples/scenarios/clients",
      TSC = uv.cwd() .. "/build/npm-lint/node_modules/.bin/tsc",
      PYTHONDONTWRITEBYTECODE = "1",
      PIP_NO_INDEX = "1",
      npm_config_offline = "true",
      npm_config_update_notifier = "false",
    } do
      site.env[name] = value
    end
    make_install(home, "/usr")
    examples = files.list(site.env.EXAMPLES)
    -- A repository of its own lets the git URL install uncommitted changes, too.
    site:run({ "sh", "-ec", [[
      mkdir -p checkout/scenarios
      cd checkout
      cp -R "$SOURCE/scenarios/clients" scenarios
      git init
      git add .
      git -c user.name=spec -c user.email=spec@example.org commit -m clients
    ]] }, { env = { SOURCE = uv.cwd() } })
  end)
  teardown(function() site:__close() end)

  before_each(function() assert(files.make_directory(site.home.path .. "/project")) end)
  after_each(function() site:run { "rm", "-r", "project" } end)

  for _, manager in ipairs(MANAGERS) do
    for _, source in ipairs(manager.sources) do
      local name <const>, install <const> = table.unpack(source)

      it(("installs with %s from %s, runs, and has types"):format(manager.name, name), function()
        site:run(in_project(manager.prepare))
        site:run(in_project(install))
        assert.equal(version, site:run(in_project(manager.print_version)))
        assert.equal("", site:run { "git", "-C", "checkout", "status", "--porcelain" })
        assert.same(examples, files.list(site.env.EXAMPLES))

        local path <const>, text = "project/" .. manager.file, manager.program
        site.home:write(path, text)
        site:run(in_project(manager.check))
        assert.equal("RED RED", site:run(in_project(manager.run)))

        for _, mistake in ipairs(manager.mistakes) do text = text .. mistake[1] .. "\n" end
        site.home:write(path, text)
        local report <const> = site:try(in_project(manager.check)).stdout
        for _, mistake in ipairs(manager.mistakes) do assert.matches(mistake[2], report, 1, true) end
      end)
    end
  end
end)
