-- The files in this folder are concatenated in order into one script, and `script.ts` prepends the
-- `CALLS_INFO` constant.
--
-- This file is the fast path. It handles "short" batches, which only acquire uncontended exclusive
-- locks and release locks that have no waiters. It either applies the whole batch, or changes
-- nothing and falls through to the general path. It comes first because Lua would otherwise
-- recreate all of the general path's functions on every call.
--
-- `short-batch.ts` sends a short batch as plain arguments after the JSON request: the session ID,
-- the batch number, the last token that the client saw, and then an ID and lock name for each
-- operation. An empty name means a release. The response is one token, shared by all the acquired
-- locks.
--
-- The fast path writes the same hash fields and index entries as the general path (see
-- `1-store.lua`), but its rows use a compact form that `load` expands.

local DATA, INDEX, words = KEYS[1], KEYS[2], ARGV
local call, format = redis.call, string.format

local time = call('TIME')
-- The INFO response, which identifies the server. It's empty if INFO is skipped or not allowed.
local replication = CALLS_INFO and redis.pcall('INFO', 'replication')
if type(replication) ~= 'string' then replication = '' end
local seconds, micros = time[1] + 0, time[2] + 0
local wallMs = seconds * 1000 + (micros - micros % 1000) / 1000
-- The current time as a token: the number of 10-microsecond intervals since 2020.
local clockToken = (seconds - 1577836800) * 100000 + (micros - micros % 10) / 10

local function applyShort()
  local pack, unpackRow = cmsgpack.pack, cmsgpack.unpack
  local lockRequestPrefix, number, last = 'c' .. words[2] .. ':', words[3] + 0, #words / 2
  -- Operations are numbered from 3, so operation `at` has its ID in `words[2 * at - 1]` and its
  -- lock name in `words[2 * at]`. For a release, read the lock request. For an acquire, read the
  -- queue.
  local fields = { 'gate', 'b' .. words[2], false }
  for at = 3, last do
    local name = words[2 * at]
    fields[at] = name == '' and lockRequestPrefix .. words[2 * at - 1] or 'q' .. name
  end
  local found = call('HMGET', DATA, unpack(fields))
  if not found[1] or not found[2] then return end
  local lastToken, epoch, replicationId, fromMs, untilMs, isFollowed = unpackRow(found[1])
  local lastNumber, _, sessionEpoch = unpackRow(found[2])
  -- Fall through on any sign of data loss: a different server, or a client that saw a newer token.
  if CALLS_INFO and not (replication:find(replicationId, 1, true) and replication:find('role:master', 1, true)) then return end
  if words[4] + 0 > lastToken then return end
  -- The general path stores a time window in the `gate` row during which nothing expires. Inside
  -- that window, every session from the current epoch is known to be live.
  if wallMs < fromMs or wallMs >= untilMs or sessionEpoch ~= epoch or number ~= lastNumber + 1 then return end

  local token = clockToken > lastToken and clockToken or lastToken + 1
  local gate = pack(token, epoch, replicationId, fromMs, untilMs, isFollowed)
  -- `put` collects the HSET arguments. The zeros preallocate room for one operation, because Lua
  -- copies a table when it grows.
  local put, putCount = { 'gate', gate, fields[2], pack(number, token, epoch), 0, 0, 0, 0 }, 4
  local goneCount, addedEntries, goneRows, goneEntries, holderInfix = 0, nil, nil, nil, nil
  for at = 3, last do
    local field, row, name = fields[at], found[at], words[2 * at]
    if name == '' then
      local entry, queue = unpackRow(row or '')
      if not queue then return end
      goneRows, goneEntries = goneRows or { 0, 0 }, goneEntries or { 0, 0 }
      goneRows[goneCount + 1], goneRows[goneCount + 2] = field, queue
      goneEntries[goneCount + 1], goneEntries[goneCount + 2] = field, entry
      goneCount = goneCount + 2
    else
      if row or (isFollowed and call('HEXISTS', DATA, 'fholders:' .. name) == 1) then return end
      addedEntries, holderInfix = addedEntries or { 0, 0, 0, 0 }, holderInfix or '\0h' .. format('%016d', token)
      local lockRequest = lockRequestPrefix .. words[2 * at - 1]
      local entry = field .. holderInfix .. lockRequest
      -- A queue's compact form is just `true`, which is byte 195 in MessagePack.
      put[putCount + 1], put[putCount + 2] = field, '\195'
      put[putCount + 3], put[putCount + 4] = lockRequest, pack(entry, field, wallMs)
      addedEntries[putCount - 3], addedEntries[putCount - 2] = '0', lockRequest
      addedEntries[putCount - 1], addedEntries[putCount] = '0', entry
      putCount = putCount + 4
    end
  end
  -- When Redis is out of memory, it only rejects a script's first write. Nothing has changed at
  -- that point, so it's safe to fall through to the general path.
  if type(redis.pcall('HSET', DATA, unpack(put, 1, putCount))) == 'table' then return end
  if addedEntries then call('ZADD', INDEX, unpack(addedEntries)) end
  if goneRows then
    call('HDEL', DATA, unpack(goneRows))
    call('ZREM', INDEX, unpack(goneEntries))
  end
  return token
end

local shortResponse = words[2] and applyShort()
if shortResponse then return shortResponse end
