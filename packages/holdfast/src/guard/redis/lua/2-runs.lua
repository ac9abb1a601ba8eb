-- A client sends a run again after a lost answer, and the first copy may arrive at any later time. So the first mark
-- has a field for each guard, with the time, the lowest unanswered number, and the numbers from there on that were
-- carried out. A lower number is refused: its caller already has an answer, or an error. A read has no number,
-- and only raises the lowest one.

-- After this time without a run, a mark may forget the runs of a guard.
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
  -- The time of Redis in ms. With the clock of a guard that is hours off, a run could be forgotten too early.
  local now = redis.call('TIME')[1] .. '000'
  if redis.call('HSET', KEYS[1], field, now .. ' ' .. runs) == 0 then return end
  -- The first run of a guard forgets the runs of idle guards. It reads only a part of the fields, which may be many.
  local part = redis.call('HSCAN', KEYS[1], redis.call('HGET', KEYS[1], 'cursor') or '0', 'COUNT', 20)
  redis.call('HSET', KEYS[1], 'cursor', part[1])
  local fields = part[2]
  for i = 1, #fields, 2 do
    local at = string.match(fields[i], '^runs:') and string.match(fields[i + 1], '^%d+')
    if at and tonumber(at) < tonumber(now) - IDLE_MS_MAX then redis.call('HDEL', KEYS[1], fields[i]) end
  end
end
