local errors = require "kvserver.errors"
local examples = require "spec.support.examples"

local function class_of(status, code)
  return errors.class { ok = false, status = status, err_code = code }
end

describe("the classes of errors", function()
  it("include every error of the HTTP API, and agree with its description", function()
    local count = 0
    local section <const> = examples.open("src/manual/reference/http.md"):section "Errors"
    for codes, meaning in section:gmatch "\n| [%d, ]+ | ([^|]+) | ([^\n]+)" do
      for code in codes:gmatch "`([%w_]+)`" do
        count = count + 1
        if meaning:find "outcome is unknown" then
          assert.equal("unknown", errors.CODES[code], code)
        elseif meaning:find "Try again" then
          assert.equal("temporary", errors.CODES[code], code)
        else
          assert.is_string(errors.CODES[code], code)
        end
      end
    end
    assert.is_true(count > 20)
  end)

  it("treat a success and a false condition as done", function()
    assert.equal("done", errors.class { ok = true, status = 200 })
    assert.equal("done", errors.class { ok = true, status = 304 })
    assert.equal("done", class_of(412, "condition_failed"))
  end)

  it("never treat an unknown error as done", function()
    for status, class in pairs {
      [409] = "refused", [422] = "refused", [429] = "temporary", [500] = "unknown", [503] = "unknown",
    } do
      assert.same({ class, class }, { class_of(status, "new_error"), class_of(status, nil) })
    end
    assert.equal("unknown", class_of(nil, "new_error"))
  end)

  it("distinguish a request that was not sent from one without a response", function()
    assert.same({ "temporary", "unknown", "unknown", "unknown" }, {
      errors.class(nil, "connect"), errors.class(nil, "timeout"), errors.class(nil, "closed"),
      errors.class(nil, "bad_response"),
    })
    assert.same({ true, false }, { errors.can_retry(nil, "timeout"), errors.can_retry(nil, "seq_used") })
  end)
end)
