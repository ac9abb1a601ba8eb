-- The files of this folder are one script, in their order. `script.ts` puts the constant `CALLS_INFO` before them.
--
-- The short path serves a batch that only requests free names exclusively, and releases such lock requests while they have no
-- waiter. It applies the whole batch, or changes nothing and leaves the batch to the general path. It comes first,
-- because Lua creates each function of the general path anew in every call.
--
-- `short-batch.ts` sends such a batch as plain words after the request: the session, the number, the last token that
-- the client has seen, and an id and a name for each operation. A release has an empty name. The answer is the token of
-- all the lock requests.
--
-- The short path writes the same fields and entries as the general path; `1-store.lua` lists them. Its rows are
-- shorter, and `load` expands them.

local DATA, INDEX, words = KEYS[1], KEYS[2], ARGV
local call, format = redis.call, string.format

local time = call('TIME')
-- The answer of INFO, which identifies the server. It is empty if the script does not call INFO, or may not.
local replication = CALLS_INFO and redis.pcall('INFO', 'replication')
if type(replication) ~= 'string' then replication = '' end
local seconds, micros = time[1] + 0, time[2] + 0
local wallMs = seconds * 1000 + (micros - micros % 1000) / 1000
-- The token that the clock suggests: the time since 2020, in steps of 10 microseconds.
local clockToken = (seconds - 1577836800) * 100000 + (micros - micros % 10) / 10

local function applyShort()
  local pack, unpackRow = cmsgpack.pack, cmsgpack.unpack
  local lockRequestPrefix, number, last = 'c' .. words[2] .. ':', words[3] + 0, #words / 2
  -- The operations are numbered from 3: operation `at` has the id `words[2 * at - 1]` and the name `words[2 * at]`.
  -- A release reads its lock request, and a lock request reads the queue of its name.
  local fields = { 'gate', 'b' .. words[2], false }
  for at = 3, last do
    local name = words[2 * at]
    fields[at] = name == '' and lockRequestPrefix .. words[2 * at - 1] or 'q' .. name
  end
  local found = call('HMGET', DATA, unpack(fields))
  if not found[1] or not found[2] then return end
  local lastToken, epoch, replicationId, fromMs, untilMs, isFollowed = unpackRow(found[1])
  local lastNumber, _, sessionEpoch = unpackRow(found[2])
  -- The general path handles every sign of a loss: another server, or a client that has seen a later token.
  if CALLS_INFO and not (replication:find(replicationId, 1, true) and replication:find('role:master', 1, true)) then return end
  if words[4] + 0 > lastToken then return end
  -- The general path has stored in the row `gate` a period in which nothing expires. Within that period, every session
  -- of this epoch is live.
  if wallMs < fromMs or wallMs >= untilMs or sessionEpoch ~= epoch or number ~= lastNumber + 1 then return end

  local token = clockToken > lastToken and clockToken or lastToken + 1
  local gate = pack(token, epoch, replicationId, fromMs, untilMs, isFollowed)
  -- `put` collects the arguments of HSET. Its zeros reserve room for one operation, because Lua copies a table that
  -- grows.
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
      -- The short row of a queue is the value `true`, which is the byte 195 in MessagePack.
      put[putCount + 1], put[putCount + 2] = field, '\195'
      put[putCount + 3], put[putCount + 4] = lockRequest, pack(entry, field, wallMs)
      addedEntries[putCount - 3], addedEntries[putCount - 2] = '0', lockRequest
      addedEntries[putCount - 1], addedEntries[putCount] = '0', entry
      putCount = putCount + 4
    end
  end
  -- A full Redis refuses only the first write of a script. Nothing has changed then, so the general path can take over.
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
