-- Deduplicates writes. A "run" is one call to `run` on the guard's handle. Redis clients resend a
-- run when its response is lost, and the original can still arrive at any later time.
--
-- Each guard numbers its writes, and has a field in the first mark that holds a timestamp, the
-- lowest number still awaiting a response, and the numbers since then that were applied. Lower
-- numbers are rejected, because their callers already have a response or an error. Reads aren't
-- numbered, and only advance the lowest number.

-- A guard's field can be pruned after it has been idle for this long.
local IDLE_MS_MAX = 3600000

local function withRun(stored, run)
  local known, numbers = string.match(stored or '0 0', ' (%d+)(.*)')
  local lowest, done = math.max(run.lowestOpen, tonumber(known)), ''
  if not run.number then return lowest > tonumber(known) and lowest .. numbers end
  if run.number < lowest then return nil end
  for number in string.gmatch(numbers, '%d+') do
    if tonumber(number) == run.number then return nil end
    if tonumber(number) >= lowest then done = done .. ' ' .. number end
  end
  return lowest .. done .. ' ' .. run.number
end

local function storeRuns(field, runs)
  -- Use Redis's clock, in milliseconds. If a guard's clock were hours off, a run could be pruned
  -- too early.
  local now = redis.call('TIME')[1] .. '000'
  if redis.call('HSET', KEYS[1], field, now .. ' ' .. runs) == 0 then return end
  -- A guard's first run prunes the fields of idle guards. There can be many, so scan only one page.
  local part = redis.call('HSCAN', KEYS[1], redis.call('HGET', KEYS[1], 'cursor') or '0', 'COUNT', 20)
  redis.call('HSET', KEYS[1], 'cursor', part[1])
  local fields = part[2]
  for i = 1, #fields, 2 do
    local at = string.match(fields[i], '^runs:') and string.match(fields[i + 1], '^%d+')
    if at and tonumber(at) < tonumber(now) - IDLE_MS_MAX then redis.call('HDEL', KEYS[1], fields[i]) end
  end
end
