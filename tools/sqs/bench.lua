-- One phase of bench.py, for wrk with one thread. The arguments are PROTOCOL PHASE QUEUE LEAST MOST SECONDS HANDLES_FILE.
-- It ends after MOST messages, or after both SECONDS and LEAST messages.
-- It prints the messages, the seconds, its own processor seconds and the errors.
local ffi = require("ffi")
ffi.cdef("typedef struct { long seconds, nanoseconds; } moment; int clock_gettime(int clock, moment *result);")
local moment = ffi.new("moment")
local function now()
  ffi.C.clock_gettime(1, moment) -- CLOCK_MONOTONIC of Linux
  return tonumber(moment.seconds) + tonumber(moment.nanoseconds) / 1e9
end

local BODY = string.rep("x", 256)
local protocols = {}

-- A protocol has the three requests, and `kind`, which tells from an answer which request it belongs to.
function protocols.sqs(url)
  local function action(name, parameters)
    return wrk.format("POST", "/", {
      ["Content-Type"] = "application/x-amz-json-1.0",
      ["X-Amz-Target"] = "AmazonSQS." .. name,
      -- No server checks this signature, but moto finds the service by it.
      ["Authorization"] = "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/sqs/aws4_request, SignedHeaders=host, Signature=0",
    }, '{"QueueUrl":"' .. url .. '",' .. parameters .. "}")
  end
  return {
    send = action("SendMessage", '"MessageBody":"' .. BODY .. '"'),
    receive = action("ReceiveMessage", '"WaitTimeSeconds":20'),
    delete = function(handle) return action("DeleteMessage", '"ReceiptHandle":"' .. handle .. '"') end,
    kind = function(_, body)
      local handle = body:match('"ReceiptHandle": ?"([^"]+)"')
      return handle and "receive" or body:find('"MessageId"', 1, true) and "send" or "delete", handle
    end,
  }
end

function protocols.v1(topic)
  local path, kinds = "/v1/topics/" .. topic, { [200] = "receive", [202] = "send", [204] = "delete" }
  return {
    send = wrk.format("POST", path .. "/produce", nil, BODY),
    receive = wrk.format("GET", path .. "/consume?wait=10s"),
    delete = function(handle) return wrk.format("POST", path .. "/ack?receipt_handle=" .. handle, nil, "") end,
    kind = function(status, body) return kinds[status], body:match('"receipt_handle":"([^"]+)"') end,
  }
end

local protocol, phase, least, most, seconds, file, begun
-- The handles of received messages, and how many sent messages no receive has asked for.
local handles, unclaimed = {}, 0
local finished, errors = 0, 0

function init(arguments)
  protocol, phase = protocols[arguments[1]](arguments[3]), arguments[2]
  least, most, seconds, file = tonumber(arguments[4]), tonumber(arguments[5]), tonumber(arguments[6]), arguments[7]
  if phase == "delete" then
    for handle in io.lines(file) do handles[#handles + 1] = handle end
  end
end

function request()
  begun = begun or now()
  if phase == "send" or phase == "receive" then return protocol[phase] end
  if #handles > 0 then return protocol.delete(table.remove(handles)) end
  if unclaimed == 0 then return protocol.send end
  unclaimed = unclaimed - 1
  return protocol.receive
end

local function finish(elapsed)
  io.write(string.format("result %d %f %f %d\n", finished, elapsed, os.clock(), errors))
  if phase == "receive" then
    local output = assert(io.open(file, "w"))
    output:write(table.concat(handles, "\n"))
    output:close()
  end
  os.exit(0)
end

function response(status, _, body)
  if status >= 300 then
    errors = errors + 1
  else
    local kind, handle = protocol.kind(status, body or "")
    handles[#handles + 1] = handle
    if kind == "send" then unclaimed = unclaimed + 1 end
    if kind == (phase == "cycle" and "delete" or phase) then finished = finished + 1 end
  end
  local elapsed = now() - begun
  if finished >= most or (finished >= least and elapsed >= seconds) then finish(elapsed) end
end
