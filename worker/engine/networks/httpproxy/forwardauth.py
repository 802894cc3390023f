"""Forward authentication: a Lua action that asks another service about each request. Pure.

HAProxy has no such action of its own, and Debian packages none. The action connects to the frontend `auth`, which
chooses a task. It uses HTTP/1.0, so the response is not chunked. It sets `req.authorized` only after a 2xx response.
"""

from typing import Final

ACTION: Final = "forward_auth"
RESUMED_ACTION: Final = "forward_auth_resumed"
"""For a request that has waited. It has run an action of the shared Lua state (`waiting.py`), and HAProxy 2.6 then runs
none of a thread's own. Other requests avoid the lock of the shared state."""
_FILE: Final = "forwardauth.lua"
_RESUMED_FILE: Final = "forwardauth-resumed.lua"
SOCKET: Final = "auth.sock"
COOKIES_MAX: Final = 8
"""Of a 2xx response, which may refresh the session. The action puts them into `txn.auth_cookie1` and so on."""
GLOBAL: Final = f"  lua-load-per-thread {_FILE}\n  lua-load {_RESUMED_FILE}"

FRONTEND: Final = """
frontend auth
  bind unix@{chroot}/{socket} uid {user} mode 600
  http-request set-var(txn.route) req.fhdr(x-shoal-service),map_beg({routes})
  http-request del-header x-shoal-service
  use_backend %[var(txn.route),field(1,|)] unless {{ var(txn.route) -m beg once }}
"""

_SCRIPT: Final = r"""
local TIMEOUT_S, BODY_BYTES_MAX = 10, 32768

local function set(words)
  local found = {}
  for word in words:gmatch("[^, ]+") do found[word] = true end
  return found
end

local OF_CONNECTION = "connection keep-alive te trailer transfer-encoding upgrade content-length "
local NOT_RETURNED = set(OF_CONNECTION)
local NOT_SENT = set(OF_CONNECTION .. "expect accept-encoding x-shoal-service x-original-url x-original-method "
  .. "x-original-uri x-forwarded-for x-forwarded-host x-forwarded-method x-forwarded-uri")

local function question(txn, service)
  local lines = {
    "GET " .. txn:get_var("req.auth_path") .. " HTTP/1.0",
    "x-shoal-service: @" .. service .. "/",
    "x-forwarded-method: " .. txn.f:method(),
    "x-forwarded-uri: " .. txn.f:pathq(),
    "x-forwarded-host: " .. txn.f:req_fhdr("host"),
    "x-forwarded-for: " .. txn:get_var("txn.client"),
  }
  for name, values in pairs(txn.http:req_get_headers()) do
    if not NOT_SENT[(name:gsub("_", "-"))] then
      for index = 0, #values do lines[#lines + 1] = name .. ": " .. values[index] end
    end
  end
  return table.concat(lines, "\r\n") .. "\r\n\r\n"
end

local function read_head(socket)
  local status, headers = tonumber((socket:receive("*l") or ""):match("^HTTP/1%.%d (%d%d%d)")), {}
  while status do
    local line = socket:receive("*l")
    if line == "" then return status, headers end
    local name, value = (line or ""):match("^([^:]+): ?(.*)$")
    if not name then return end
    headers[#headers + 1] = {name:lower(), value}
  end
end

local function refusal(txn, socket, status, headers)
  local reply, body = txn:reply({status = status}), ""
  for _, header in ipairs(headers) do
    if not NOT_RETURNED[header[1]] then reply:add_header(header[1], header[2]) end
  end
  while #body <= BODY_BYTES_MAX do
    local part = socket:receive(BODY_BYTES_MAX)
    if not part or part == "" then break end
    body = body .. part
  end
  if #body <= BODY_BYTES_MAX and txn.f:method() ~= "HEAD" then reply:set_body(body) end
  return reply
end

core.register_action(ACTION, {"http-req"}, function(txn, service, copied)
  local socket, reply = core.tcp(), nil
  socket:settimeout(TIMEOUT_S)
  if socket:connect("unix@/auth.sock") and socket:send(question(txn, service)) then
    local status, headers = read_head(socket)
    if status and status >= 200 and status < 300 then
      local wanted, cookies = set(copied), 0
      for _, header in ipairs(headers) do
        if wanted[header[1]] then txn.http:req_add_header(header[1], header[2]) end
        if header[1] == "set-cookie" then
          cookies = cookies + 1
          txn:set_var("txn.auth_cookie" .. cookies, header[2], true)
        end
      end
      txn:set_var("req.authorized", true)
    elseif status and status >= 300 and status < 500 then
      reply = refusal(txn, socket, status, headers)
    end
  end
  socket:close()
  if reply then txn:done(reply) end
end, 2)
"""
SCRIPTS: Final = {
    file: f'local ACTION = "{action}"{_SCRIPT}' for file, action in ((_FILE, ACTION), (_RESUMED_FILE, RESUMED_ACTION))
}
"""By file name."""
