-- Decides which servers get new sessions and when open sessions end. Health checks alone cannot: they treat a slow
-- server like one that has lost its role.
--
-- MUSTER_BACKENDS lists the backends as NAME:ROLE:CHECKED_BY:VETOED_BY. ROLE is `primary` (one server at a time),
-- `replica` or `member`. A check that fails with L7STS is an explicit refusal, which ends the sessions of a primary
-- or replica. Any other failure is silence.
--
-- Servers start with weight 0, because HAProxy considers a server up until its first check.
-- After a reload, the old process keeps its sessions but runs no checks, so it asks the current process.

local TICK_MS, FAST_TICK_MS = 100, 20
-- New clients wait this long for a stalled server, and this long after any other loss of a backend's last server.
local STALL_MS, OUTAGE_MS = 30000, 3000
-- Longer than `timeout connect`.
local CONNECT_MS = 600
-- A fallback is not used until the preferred backend has had this long for its first checks.
local STARTUP_MS = 600
-- Sessions end if their server accepts no check connection for this long. TCP would retransmit for 15 minutes.
local UNREACHABLE_MS = 60000
-- With more old processes than this, the oldest ends its sessions. The memory limit allows for them.
local OLD_PROCESSES_MAX = 8
-- While a primary passes its checks, the servers that have refused that role are checked only for a moment at this interval.
local SURVEY_EVERY_MS, SURVEY_MS = 5000, 400
local HEALTH_PORT = 8404

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local backends, by_name = {}, {}
for name, role, checked_by, vetoed_by in os.getenv("MUSTER_BACKENDS"):gmatch("([^ :]+):(%a+):([^ :]+):([^ :]*)") do
  local backend = { name = name, role = role, checked_by = checked_by, vetoed_by = vetoed_by, servers = {} }
  table.insert(backends, backend)
  by_name[name] = backend
end

local started, is_old
-- By process id: the age of each old process, and when it last asked.
local old_processes = {}

core.register_init(function()
  for _, backend in ipairs(backends) do
    for name, handle in pairs(core.backends[backend.name].servers) do
      backend.servers[name] = { name = name, handle = handle }
    end
  end
end)

-- The result of a server's last finished check, and whether enough checks have failed to mark it down.
local function last_check(handle)
  local stats = handle:get_stats()
  return stats.check_status:match("%w+"), stats.status:find("^DOWN") ~= nil
end

local function observe(backend, server, now)
  if server.unchecked then
    return
  end
  local result, down = last_check(server.handle)
  local passed = result == "L7OK"
  server.passed = passed
  server.promoted = passed and server.refused
  server.up = passed or (server.up and not down)
  if passed or result == "L7STS" or result == "L4CON" then
    server.stalled = false
  elseif result == "L7TOUT" or result == "L7RSP" or result == "SOCKERR" then
    -- This outlasts L4TOUT, which follows when the listen queue of a stalled server is full.
    server.stalled = true
  end
  server.refused = not passed and (server.refused or (down and result == "L7STS"))
  server.unreachable_since = result:find("^L4") and (server.unreachable_since or now) or nil
  if backend.vetoed_by ~= "" then
    result, down = last_check(core.backends[backend.vetoed_by].servers[server.name])
    server.up = server.up and not (down and result == "L7STS")
  end
end

-- A server that was just promoted replaces the primary. One that returns from silence with an old claim does not.
local function elect(backend)
  for _, server in pairs(backend.servers) do
    if server.up and (server.promoted or not (backend.primary and backend.primary.up)) then
      backend.primary = server
    end
  end
end

-- A promotion is expected only after the primary has failed a check. HAProxy keeps the state of a server without checks.
local function pace_checks(backend, now)
  local is_steady = backend.primary and backend.primary.passed and now % SURVEY_EVERY_MS >= SURVEY_MS
  for _, server in pairs(backend.servers) do
    local unchecked = is_steady and server.refused or nil
    if unchecked and not server.unchecked then
      server.handle:check_disable()
    elseif server.unchecked and not unchecked then
      server.handle:check_enable()
    end
    server.unchecked = unchecked
  end
end

local function has_expired(since, now)
  return since ~= nil and now - since >= UNREACHABLE_MS
end

-- Why the sessions of a server must end, or nil.
local function verdict(backend, server, now)
  if backend.primary and backend.primary ~= server then
    return backend.primary.name .. " is the primary"
  elseif backend.role ~= "member" and server.refused then
    return "it no longer has the role " .. backend.role
  elseif has_expired(server.unreachable_since, now) then
    return "it is unreachable"
  end
end

local function admit(server, admitted, now)
  if admitted == server.admitted then
    return
  end
  server.admitted, server.was_admitted, server.changed_at = admitted, admitted or server.was_admitted, now
  local handle = server.handle
  handle:set_weight(admitted and "1" or "0")
  -- A new weight does not make a server take requests from the queue, but setting its limit does.
  if admitted and handle:get_maxconn() > 0 then
    handle:set_maxconn(tostring(handle:get_maxconn()))
  end
end

-- If a session is shut down while it connects to its server, HAProxy 3.0 never closes the client's connection. Such
-- sessions therefore first connect, or time out and go to another server. `lastsess` is in whole seconds.
local function end_sessions(backend, server, why, now)
  admit(server, false, now)
  local stats = server.handle:get_stats()
  local may_be_connecting = stats.lastsess < 2 and now - server.changed_at < (server.refused and TICK_MS or CONNECT_MS)
  if stats.scur > 0 and not may_be_connecting then
    server.handle:shut_sess()
    core.log(core.notice, ("Closing %d sessions of %s/%s: %s."):format(stats.scur, backend.name, server.name, why))
  end
end

-- Applies what the checks of `checked` found to `backend`, which is the same one or tracks it.
local function enforce(backend, checked, now)
  backend.available, backend.stalled = false, false
  for name, server in pairs(backend.servers) do
    local seen = checked.servers[name]
    server.verdict = verdict(checked, seen, now)
    if server.verdict and server.was_admitted then
      end_sessions(backend, server, server.verdict, now)
    end
    local admitted = (seen.up and not server.verdict) or false
    admit(server, admitted, now)
    backend.available = backend.available or admitted
    backend.stalled = backend.stalled or (seen.stalled and not server.verdict)
  end
  if backend.available then
    backend.available_at = now
  end
end

-- One round of the current process. Returns whether a client may be waiting for the next one.
local function supervise(now)
  for _, backend in ipairs(backends) do
    if backend.checked_by == backend.name then
      for _, server in pairs(backend.servers) do
        observe(backend, server, now)
      end
      if backend.role == "primary" then
        elect(backend)
        pace_checks(backend, now)
      end
    end
  end
  for _, backend in ipairs(backends) do
    enforce(backend, by_name[backend.checked_by], now)
  end
  return now - started < STARTUP_MS or not backends[1].available
end

-- The current process's verdicts by "ROLE SERVER"; empty if it does not answer.
local function ask_current_process(pid, now)
  local socket, verdicts = core.tcp(), {}
  socket:settimeout(1)
  if socket:connect("127.0.0.1", HEALTH_PORT) then
    socket:send(("GET /sessions?%d,%d HTTP/1.0\r\n\r\n"):format(pid, now - started))
    for key, text in (socket:receive("*a") or ""):gmatch("(%a+ %S+)=([^\n]*)\n") do
      verdicts[key] = text
    end
  end
  socket:close()
  return verdicts
end

-- One round of an old process. A server that the current process does not know is treated as unreachable.
local function follow(pid, now)
  local verdicts = ask_current_process(pid, now)
  for _, backend in ipairs(backends) do
    for name, server in pairs(backend.servers) do
      local why = verdicts["all *"] or verdicts[backend.role .. " " .. name] or verdicts[backend.role .. " *"]
      server.unknown_since = not why and (server.unknown_since or now) or nil
      why = why or (has_expired(server.unknown_since, now) and "it is no longer a member")
      if why and why ~= "" and server.was_admitted then
        end_sessions(backend, server, why, now)
      end
    end
  end
end

local function is_one_too_many(pid, age, now)
  old_processes[pid] = { started = now - age, asked = now }
  local younger = 0
  for other, process in pairs(old_processes) do
    if now - process.asked > 10 * TICK_MS then
      old_processes[other] = nil
    elseif process.started > now - age then
      younger = younger + 1
    end
  end
  return younger >= OLD_PROCESSES_MAX
end

local function respond(applet, body)
  applet:set_status(200)
  applet:add_header("content-length", tostring(#body))
  applet:start_response()
  applet:send(body)
end

-- Answers an old process with lines of "ROLE SERVER=REASON". An empty reason keeps the sessions.
core.register_service("sessions", "http", function(applet)
  local pid, age = applet.qs:match("^(%d+),(%d+)$")
  local lines = {}
  if pid and is_one_too_many(pid, tonumber(age), now_ms()) then
    table.insert(lines, "all *=too many reloads have left processes with sessions\n")
  end
  for _, backend in ipairs(backends) do
    for name, server in pairs(backend.servers) do
      table.insert(lines, ("%s %s=%s\n"):format(backend.role, name, server.verdict or ""))
    end
    if backend.primary then
      table.insert(lines, ("primary *=%s is the primary\n"):format(backend.primary.name))
    end
  end
  respond(applet, table.concat(lines))
end)

-- Answers an agent with the address and port of the primary that gets new sessions, or with nothing.
core.register_service("primary", "http", function(applet)
  local primary = backends[1].primary
  respond(applet, primary and primary.admitted and primary.handle:get_addr() or "")
end)

-- Whether a new client should wait. `names` lists the backends that can serve it, the preferred one first.
local function should_wait(names, now)
  if not started then
    return true
  end
  local wait, preferred = false, true
  for name in names:gmatch("[^,]+") do
    local backend = by_name[name]
    if backend.available then
      return not preferred and now - started < STARTUP_MS
    end
    wait = wait or now - (backend.available_at or started) < (backend.stalled and STALL_MS or OUTAGE_MS)
    preferred = false
  end
  return wait
end

local next_turn = 0

-- Not core.msleep: in a TCP rule, HAProxy 2.6 loses its timer if the thread is preempted for longer than the sleep.
core.register_action("wait", { "tcp-req" }, function(_, names)
  local now = now_ms()
  if not is_old and should_wait(names, now) then
    -- Waiting clients take turns, one a millisecond, so that a crowd costs little CPU and does not connect all at once.
    next_turn = math.min(math.max(next_turn + 1, now + FAST_TICK_MS), now + 1000)
    act.wake_time(next_turn - now)
    return act.YIELD
  end
  return act.CONTINUE
end, 1)

-- Delays a request until the first checks of a new process have had their time.
core.register_action("wait-for-checks", { "http-req" }, function(_, name)
  while not by_name[name].available and (not started or now_ms() - started < STARTUP_MS) do
    core.msleep(FAST_TICK_MS)
  end
end, 1)

local function round()
  local info, now = core.get_info(), now_ms()
  started, is_old = started or now, info.Stopping ~= 0
  if is_old then
    return follow(info.Pid, now)
  end
  return supervise(now)
end

core.register_task(function()
  while true do
    local ok, result = pcall(round)
    if not ok then
      core.log(core.err, "sessions.lua: " .. tostring(result))
    end
    core.msleep(ok and result and FAST_TICK_MS or TICK_MS)
  end
end)
