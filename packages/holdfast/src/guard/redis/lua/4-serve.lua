-- Advances all of the high-water marks or none of them, and then runs the commands.
-- KEYS: `call.marks` marks, then the guard's two keys if `call.hasGuardKeys`, then the user's keys.
-- ARGV: `call` as JSON, then each command as its length followed by its name and arguments.

-- See `RESPONSE` in `scripts.ts`.
local REJECTED, ACCEPTED, OTHER_BACKEND, REPEATED, COMMAND_FAILED = 0, 1, 2, 3, 4

local runs = call.run and withRun(redis.call('HGET', KEYS[1], call.run.field), call.run)
if call.run and call.run.number and not runs then return {REPEATED} end
local guard, uses = KEYS[call.marks + 1], KEYS[call.marks + 2]
local backendId, floor
if call.hasGuardKeys then backendId, floor = unpack(redis.call('HMGET', guard, 'backendId', 'floor')) end
if backendId and call.backendId and backendId ~= call.backendId then return {OTHER_BACKEND, backendId} end
local marks = {}
for i = 1, call.marks do
  marks[i] = readMark(KEYS[i], floor)
  if isRejected(marks[i]) then return {REJECTED, i, cjson.encode(marks[i])} end
end
-- When Redis is full, it only rejects a script's first write, so writes that add data must come
-- before PERSIST.
if runs then storeRuns(call.run.field, runs) end
for i = 1, call.marks do raise(KEYS[i], marks[i]) end
if call.hasGuardKeys and call.backendId and not backendId then redis.call('HSET', guard, 'backendId', call.backendId) end
for i = 1, call.marks do
  if call.refreshMs and tonumber(redis.call('ZSCORE', uses, KEYS[i]) or 0) + call.refreshMs < tonumber(call.atMs) then
    redis.call('ZADD', uses, call.atMs, KEYS[i])
  elseif call.hasGuardKeys and not call.refreshMs then
    -- Otherwise, another guard with markRetention could prune a mark that this guard still uses.
    redis.call('ZREM', uses, KEYS[i])
  end
  -- A cleanup script may have set an expiration on every key.
  redis.call('PERSIST', KEYS[i])
end
if backendId or floor then redis.call('PERSIST', guard) end
local responses, at = {ACCEPTED}, 2
while at <= #ARGV do
  local count = tonumber(ARGV[at])
  local command = {unpack(ARGV, at + 1, at + count)}
  local response = call.keyPrefix and prefixKeys(command) or redis.pcall(unpack(command))
  if type(response) == 'table' and response.err then return {COMMAND_FAILED, #responses, response.err} end
  responses[#responses + 1] = response
  at = at + count + 1
end
return responses
