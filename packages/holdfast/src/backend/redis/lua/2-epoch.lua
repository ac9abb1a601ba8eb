-- Detects when Redis has lost data, and starts a new epoch. Tokens track the clock, so as long as
-- the clock is right, they keep increasing even after undetected data loss.

local FORMAT = '3'
-- After data loss, grants are paused for the longest TTL used in the past hour, up to a minute.
local GRACE_MS_MAX, GRACE_MS_UNKNOWN, TTL_MEMORY_MS = 60000, 10000, 3600000
-- If the clock is behind the tokens that we know about, it can't tell us how high the lost tokens
-- went. In that case, a new epoch skips this many tokens (ten seconds' worth).
local TOKEN_GAP = 1000000

-- `now` is like `wallMs`, except that it never goes backward.
local meta, now, isFull

local function infoField(info, name)
  local _, at = info:find('\n' .. name .. ':', 1, true)
  return at and info:match('%w*', at + 1)
end

-- Without a replication ID, the script can't tell servers apart. It then leaves the stored ID
-- alone, so that other clients that are allowed to call INFO can still detect a change.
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

-- Checks whether Redis is out of memory. If it is, Redis only rejects a script's first write, and
-- never a delete. The probe therefore runs before any other change, and follows up with a no-op
-- delete so that the script can still renew and release locks. On a replica, it raises an error.
local function probeMemory()
  local reply = redis.pcall('HSETNX', DATA, 'format', FORMAT)
  if type(reply) ~= 'table' then return end
  if not reply.err:find('OOM') then error(reply) end
  isFull = true
  call('HDEL', DATA, '')
end

-- Loads `meta`, creating the store if it doesn't exist. Returns whether part of the store was
-- evicted, which makes the rest unusable.
local function loadStore()
  local found, hasIndex = call('HGET', DATA, 'format'), call('ZSCORE', INDEX, '')
  if found and found ~= FORMAT then
    error({ err = 'UNSUITABLE ' .. DATA .. ' uses a different storage format. Upgrade Holdfast, or choose a different prefix.' })
  end
  -- If the index was deleted, the fast path may have recreated it without the empty marker entry.
  -- We can still recognize that index as ours by its holder entries.
  local hasOwnIndex = hasIndex or (call('ZRANGEBYLEX', INDEX, '[q', '(r', 'LIMIT', 0, 1)[1] or ''):find('%zh%d+c')
  if not found and (call('EXISTS', DATA) == 1 or (not hasOwnIndex and call('EXISTS', INDEX) == 1)) then
    error({ err = 'WRONGTYPE the keys contain unrecognized data' })
  end
  probeMemory()
  meta = load('meta')
  if meta then meta.lastToken = math.max(meta.lastToken, loadValues('gate') or 0) end
  if meta and hasIndex then return false end
  local isEvicted = meta or hasOwnIndex
  call('UNLINK', DATA, INDEX)
  -- Store one long value, so that Redis doesn't pick a compact encoding with linear lookups.
  local padding = string.rep(' ', 256)
  call('HSET', DATA, 'format', FORMAT, 'padding', padding)
  call('ZADD', INDEX, 0, '', 0, padding)
  meta = meta or { backendId = request.seen.backendId, lastToken = 0, ids = 0, changes = 0, graceUntil = 0, now = 0, aheadMs = 0 }
  meta.forgotten = meta.changes
  return isEvicted
end

-- Returns whether this server was promoted from a replica, which is the only case where Redis
-- reports a previous replication ID.
local function wasPromoted()
  return (infoField(replication, 'master_replid2') or ''):find('[^0]')
end

-- Returns whether the data was last written by a different Redis process, which may have had newer
-- data than this one.
local function hasServerChanged()
  if not replicationId or replicationId == meta.replicationId then return false end
  local previous = meta.runId
  meta.replicationId, meta.runId = replicationId, readServerField('run_id') or replicationId
  -- A new replication ID isn't enough evidence, because the ID also changes when the first replica
  -- connects or after the last one leaves.
  return previous and (previous ~= meta.runId or wasPromoted())
end

-- Returns the latest time that this server could have started, since uptime is in whole seconds.
local function readStartTime()
  local uptime = replicationId and tonumber(readServerField('uptime_in_seconds')) or 0
  return math.min(now, (seconds - uptime + 1) * 1000 + meta.aheadMs)
end

-- Pauses all grants for one TTL after data loss, so that any holders we lost track of reach their
-- deadlines first.
--
-- A restart can only lose grants from before the server started, so that pause is measured from the
-- start time. If there's data or a response from after the start, the cause wasn't a restart. Redis
-- doesn't tell us when other losses happened, so we measure from when the loss was discovered. We
-- also add `request.lagMs`, which is how long other clients may keep using a replaced primary.
local function pauseGrants(seen)
  if seen.ttlMs then rememberTtl(seen.ttlMs) end
  local isRestart = meta.startedAt and (seen.atMs or 0) <= meta.startedAt
  local fromMs = isRestart and meta.startedAt or meta.lostAt + (request.lagMs or 0)
  meta.graceUntil = math.max(meta.graceUntil, fromMs + (meta.ttlMs or GRACE_MS_UNKNOWN))
end

-- Starts a new epoch if there's any sign of data loss. `seen` is the state that Redis reported in
-- its last response to this client.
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
  -- An empty Redis might just be new, but if a client has seen an earlier epoch, data was lost.
  if isLoss or (meta.lostAt and seen.epoch and seen.epoch ~= meta.epoch) then pauseGrants(seen) end
end

-- Records when the fast path may run: only on this server, and only until the next row is due. It's
-- also disabled while grants are paused, or if the clock goes backward.
local function saveGate()
  local untilMs = now < meta.graceUntil and 0 or (meta.dueAt or now) - meta.aheadMs
  local idLine, isFollowed = 'master_replid:' .. (meta.replicationId or 'unknown'), (meta.followedUntil or 0) >= now
  saveValues('gate', meta.lastToken, meta.epoch, idLine, wallMs, untilMs, isFollowed)
end

local function isLive(session)
  return session and session.epoch == meta.epoch and session.expiresAt > now
end

-- Changes when a row is due for maintenance. Either time may be nil. This maintains the invariant
-- that no row is due before `meta.dueAt`.
local function reschedule(field, from, to)
  if from then setEntry('d' .. sortable(from) .. field, false) end
  if not to then return end
  setEntry('d' .. sortable(to) .. field, true)
  meta.dueAt = math.min(meta.dueAt or to, to)
end
