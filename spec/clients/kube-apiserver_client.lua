-- Runs Kubernetes' API server and its controller manager on etcd's API, once without TLS, and once with a client
-- certificate. No kubelet runs the pods. The specs of each round continue each other's cluster.
local clients = require "spec.support.clients"
local json = require "cjson"

local MAPS <const> = "/api/v1/namespaces/default/configmaps"
local MAPS_COUNT <const>, PAGE <const> = 50, 20

local KUBECONFIG <const> = [[
clusters: [{ name: spec, cluster: { server: "https://127.0.0.1:6443", certificate-authority: server/apiserver.crt } }]
users: [{ name: spec, user: { token: "%s" } }]
contexts: [{ name: spec, context: { cluster: spec, user: spec } }]
current-context: spec
]]

-- Without the cache for ConfigMaps, kvserver itself answers their lists and watches.
local API_SERVER <const> = [[
  --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none --cert-dir server
  --token-auth-file tokens.csv --service-account-issuer https://127.0.0.1:6443 --service-account-key-file accounts.key
  --service-account-signing-key-file accounts.key --service-cluster-ip-range 10.0.0.0/24
  --watch-cache-sizes configmaps#0 --event-ttl 5s --etcd-compaction-interval 20s
]]

local CONTROLLERS <const> = [[
  kube-controller-manager --kubeconfig kubeconfig --secure-port 0
  --leader-elect-lease-duration 90s --leader-elect-renew-deadline 60s
  --controllers deployment,replicaset,serviceaccount,garbagecollector
]]

local function words(text)
  local list <const> = {}
  for word in text:gmatch "[^%s\\]+" do list[#list + 1] = word end
  return list
end

for _, is_secure in ipairs { false, true } do
  describe(is_secure and "Kubernetes with a client certificate" or "Kubernetes", function()
    local site, api_server, old_version

    local function kubectl(line) return site:run(words("kubectl " .. line)) end
    local function try(line) return site:try(words("kubectl " .. line)) end
    local function get(path) return json.decode(kubectl("get --raw " .. path)) end

    local function create(items)
      site.home:write("items.json", json.encode { apiVersion = "v1", kind = "List", items = items })
      kubectl "create --validate=false -f items.json"
    end

    local function await_pods(count)
      site:await(count .. " pods", function() return #get("/api/v1/pods").items == count end)
    end

    lazy_setup(function()
      site = clients.site(is_secure and { secure = "", certificate = "kubernetes" } or nil)
      local secret <const> = site:run(words "openssl rand -hex 16")
      site:run(words "openssl ecparam -name prime256v1 -genkey -noout -out accounts.key")
      site.home:write("tokens.csv", secret .. ",admin,admin,system:masters\n")
      site.home:write("kubeconfig", site:localize(KUBECONFIG):format(secret))
      site.env.KUBECONFIG = "kubeconfig"
      local command = clients.manual("Kubernetes", "etcd")[1]
      if not is_secure then command = command:match("[^\n]*"):gsub("https:", "http:") end
      api_server = site:spawn(words(site:localize(command .. API_SERVER)))
      site:await("the API server", function() return try("get --raw /readyz").code == 0 end)
      site:spawn(words(CONTROLLERS))
    end)
    lazy_teardown(function() site:__close() end)

    it("lists all pages at one revision, although objects change and the leader is killed", function()
      local maps <const>, expected <const>, listed <const> = {}, {}, {}
      for i = 1, MAPS_COUNT do
        expected[i] = ("map-%02d"):format(i)
        maps[i] = { apiVersion = "v1", kind = "ConfigMap", metadata = { name = expected[i] } }
      end
      create(maps)
      local page = get(MAPS .. "?limit=" .. PAGE)
      old_version = page.metadata.resourceVersion
      assert.equal(MAPS_COUNT - PAGE, page.metadata.remainingItemCount)
      kubectl "delete configmap map-30"
      kubectl "create configmap map-99"
      site:kill_leader(function()
        while page do
          assert.equal(old_version, page.metadata.resourceVersion)
          for _, item in ipairs(page.items) do listed[#listed + 1] = item.metadata.name end
          page = page.metadata.continue and get(("%s?limit=%d&continue=%s"):format(MAPS, PAGE, page.metadata.continue))
        end
      end)
      assert.same(expected, listed)
    end)

    it("reports each change to its watches once and in order while the leader is killed", function()
      local watches <const> = {}
      for i, path in ipairs { MAPS, "/api/v1/namespaces/default/secrets" } do -- secrets come from the cache
        watches[i] = site:spawn {
          "kubectl", "get", "--raw", path .. "?watch=1&resourceVersion=" .. get(path).metadata.resourceVersion,
        }
      end
      kubectl "create configmap watched"
      kubectl "create secret generic watched"
      for _, watch in ipairs(watches) do site:await("an event", function() return watch.stdout:find "ADDED" end) end
      site:kill_leader(function() kubectl "label configmap,secret watched colour=red" end)
      kubectl "delete configmap,secret watched"
      for _, watch in ipairs(watches) do
        site:await("the last event", function() return watch.stdout:find "DELETED.*\n" end)
        assert.equal("ADDED\nMODIFIED\nDELETED\n",
          (watch.stdout:gsub("[^\n]+", function(line) return json.decode(line).type end)))
        watch:kill()
      end
    end)

    it("scales a deployment while the leader is killed, and collects its pods", function()
      kubectl "create deployment web --image none --replicas 3"
      await_pods(3)
      kubectl "scale deployment web --replicas 60"
      site:kill_leader()
      await_pods(60)
      site:kill_leader(function() kubectl "scale deployment web --replicas 2" end)
      await_pods(2)
      kubectl "delete deployment web"
      await_pods(0)
    end)

    it("lets an event expire under the next leader", function()
      create { {
        apiVersion = "v1", kind = "Event", metadata = { name = "brief" },
        involvedObject = { kind = "ConfigMap", namespace = "default", name = "map-01" },
      } }
      site:kill_leader()
      site:await("the end of the event", function() return try("get event brief").stderr:find "NotFound" end)
    end)

    it("compacts old revisions", function()
      local list <const> = ("get --raw %s?resourceVersionMatch=Exact&resourceVersion=%s"):format(MAPS, old_version)
      site:await("a compaction", function() return try(list).stderr:find "Expired" end)
      assert.is_table(site:entry "compact_rev_key")
      assert.equal(MAPS_COUNT, #get(MAPS).items)
    end)

    it("misses no call or right of the store", function()
      assert.equal("ok", kubectl "get --raw /readyz")
      for _, complaint in ipairs { "Unimplemented", "PermissionDenied", "Unauthenticated", "code = Internal" } do
        assert.is_nil((api_server.stderr:find(complaint, 1, true)), complaint)
      end
    end)
  end)
end
