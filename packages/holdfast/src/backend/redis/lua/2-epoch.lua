-- Detects that Redis has lost data, and begins a new epoch. Tokens follow the clock, so they also rise across a loss
-- that is not detected.

local FORMAT = '3'
-- After a loss, nothing is granted for the longest TTL that was in use during the last hour.
local GRACE_MS_MAX, GRACE_MS_UNKNOWN, TTL_MEMORY_MS = 60000, 10000, 3600000
-- If the clock is behind the known tokens, it gives no bound for the lost ones. A new epoch then skips this many
-- tokens, which equals ten seconds.
local TOKEN_GAP = 1000000

-- `now` is like `wallMs`, but never goes back.
local meta, now, isFull

local function infoField(info, name)
  local _, at = info:find('\n' .. name .. ':', 1, true)
  return at and info:match('%w*', at + 1)
end

-- Without an id, the script cannot tell one server from another. It then leaves the stored id as it is, so that other
-- clients, which may call INFO, still notice a change.
local role = infoField(replication, 'role')
local replicationId = role and infoField(replication, 'master_replid')

local function readServerField(name)
  local info = redis.pcall('INFO', 'server')
  return type(info) == 'string' and infoField(info, name)
end

local function drawToken()
  meta.lastToken = math.max(meta.lastToken + 1, clockToken)
  return meta.lastToken
end

local function newId()
  meta.ids = meta.ids + 1
  return redis.sha1hex(concat({ meta.runId or '', DATA, time[1], time[2], meta.ids }, ' ')):sub(1, 16)
end

local function beginEpoch(above)
  meta.epoch, meta.lastToken = newId(), math.max(meta.lastToken, above)
end

local function rememberTtl(ttlMs)
  ttlMs = math.min(ttlMs, GRACE_MS_MAX)
  if ttlMs >= (meta.ttlMs or 0) or now > meta.ttlSeenAt + TTL_MEMORY_MS then meta.ttlMs, meta.ttlSeenAt = ttlMs, now end
end

-- Finds out whether Redis is full. A full Redis refuses only the first write of a script, and never a delete. So this
-- probe runs before all changes, and its empty delete lets the script go on to renew and release. It fails on a
-- replica.
local function probeMemory()
  local reply = redis.pcall('HSETNX', DATA, 'format', FORMAT)
  if type(reply) ~= 'table' then return end
  if not reply.err:find('OOM') then error(reply) end
  isFull = true
  call('HDEL', DATA, '')
end

-- Loads `meta`, and creates the store if it is missing. Returns whether a part of the store was evicted, which makes
-- the rest useless.
local function loadStore()
  local found, hasIndex = call('HGET', DATA, 'format'), call('ZSCORE', INDEX, '')
  if found and found ~= FORMAT then
    error({ err = 'UNSUITABLE ' .. DATA .. ' has another format: upgrade holdfast, or choose another prefix' })
  end
  -- The short path may have begun a new index after the old one was deleted. Such an index lacks the empty entry, and
  -- is recognized by its holders.
  local hasOwnIndex = hasIndex or (call('ZRANGEBYLEX', INDEX, '[q', '(r', 'LIMIT', 0, 1)[1] or ''):find('%zh%d+c')
  if not found and (call('EXISTS', DATA) == 1 or (not hasOwnIndex and call('EXISTS', INDEX) == 1)) then
    error({ err = 'WRONGTYPE the keys have other contents' })
  end
  probeMemory()
  meta = load('meta')
  if meta then meta.lastToken = math.max(meta.lastToken, loadValues('gate') or 0) end
  if meta and hasIndex then return false end
  local isEvicted = meta or hasOwnIndex
  call('UNLINK', DATA, INDEX)
  -- Without a long value, Redis would use an encoding that it searches linearly.
  local padding = string.rep(' ', 256)
  call('HSET', DATA, 'format', FORMAT, 'padding', padding)
  call('ZADD', INDEX, 0, '', 0, padding)
  meta = meta or { backendId = request.seen.backendId, lastToken = 0, ids = 0, changes = 0, graceUntil = 0, now = 0, aheadMs = 0 }
  meta.forgotten = meta.changes
  return isEvicted
end

-- Whether this server was promoted from a replica. Only then does Redis report an earlier replication id.
local function wasPromoted()
  return (infoField(replication, 'master_replid2') or ''):find('[^0]')
end

-- Whether another Redis process wrote the data last. That process may have had newer data than this one.
local function hasServerChanged()
  if not replicationId or replicationId == meta.replicationId then return false end
  local previous = meta.runId
  meta.replicationId, meta.runId = replicationId, readServerField('run_id') or replicationId
  -- A new replication id alone proves nothing, because it also changes when the first replica comes or the last one has
  -- gone.
  return previous and (previous ~= meta.runId or wasPromoted())
end

-- The latest time at which this server can have started. The uptime is in whole seconds.
local function readStartTime()
  local uptime = replicationId and tonumber(readServerField('uptime_in_seconds')) or 0
  return math.min(now, (seconds - uptime + 1) * 1000 + meta.aheadMs)
end

-- Stops all grants for one TTL after a loss, so that forgotten holders reach their deadlines first. A restart loses
-- only grants from before the start of the server, so the pause counts from that start. Redis does not tell the time of
-- any other loss, so that pause counts from its discovery. Data or an answer from after the start shows that the loss
-- was no restart. `request.lagMs` is the time for which other clients may go on using a replaced primary.
local function pauseGrants(seen)
  if seen.ttlMs then rememberTtl(seen.ttlMs) end
  local isRestart = meta.startedAt and (seen.atMs or 0) <= meta.startedAt
  local fromMs = isRestart and meta.startedAt or meta.lostAt + (request.lagMs or 0)
  meta.graceUntil = math.max(meta.graceUntil, fromMs + (meta.ttlMs or GRACE_MS_UNKNOWN))
end

-- Begins a new epoch if there is a sign of a loss. `seen` is the state of Redis in the last answer that this client
-- has got.
local function checkEpoch(seen)
  if role and role ~= 'master' then error({ err = 'READONLY this is a replica' }) end
  local isEvicted = loadStore()
  local writtenAt = meta.now
  now = math.max(wallMs + meta.aheadMs, writtenAt)
  meta.now, meta.aheadMs = now, now - wallMs
  save('meta', meta)

  local seenToken = seen.token or 0
  local isBehind = seenToken > meta.lastToken and (seen.epoch == meta.epoch or seenToken >= clockToken)
  local isOtherServer = hasServerChanged()
  local isLoss = isOtherServer or isEvicted or isBehind
  if isLoss or not meta.epoch then
    local startedAt = (isOtherServer or not meta.epoch) and not isEvicted and not wasPromoted() and readStartTime()
    meta.lostAt, meta.startedAt = now, startedAt and writtenAt <= startedAt and startedAt or nil
    local known = math.max(meta.lastToken, seenToken)
    beginEpoch(known < clockToken and clockToken or known + TOKEN_GAP + clockToken % TOKEN_GAP)
  end
  -- An empty Redis may be new. It has lost its data if a client knows an earlier epoch.
  if isLoss or (meta.lostAt and seen.epoch and seen.epoch ~= meta.epoch) then pauseGrants(seen) end
end

-- Stores when the short path may run: on this server, until the next row is due, but not during a pause or if the clock
-- goes back.
local function saveGate()
  local untilMs = now < meta.graceUntil and 0 or (meta.dueAt or now) - meta.aheadMs
  local idLine, isFollowed = 'master_replid:' .. (meta.replicationId or 'unknown'), (meta.followedUntil or 0) >= now
  saveValues('gate', meta.lastToken, meta.epoch, idLine, wallMs, untilMs, isFollowed)
end

local function isLive(session)
  return session and session.epoch == meta.epoch and session.expiresAt > now
end

-- Moves the time at which a row needs attention. Either time may be missing. No row is due before `meta.dueAt`.
local function reschedule(field, from, to)
  if from then setEntry('d' .. sortable(from) .. field, false) end
  if not to then return end
  setEntry('d' .. sortable(to) .. field, true)
  meta.dueAt = math.min(meta.dueAt or to, to)
end
