-- The general path starts here. All data lives in two keys in the same cluster slot. They have no
-- TTL and are never empty, so a missing key means that data was lost.
--
-- The first key is a hash of MessagePack rows:
--   meta             store-wide state
--   s<session>       a session
--   b<session>       a session's last batch
--   c<session>:<id>  a lock request
--   q<name>          a queue's holder and waiter counts
--   r<key>           a record
--   l<number>        a change log entry: which key changed, and when
--   f<kind>:<topic>  followers
--   gate             the last token, and when the fast path may run
--
-- The second is a sorted set used as an index. Every score is 0, so entries sort by their bytes:
--   c<session>:<id>               a session's lock requests
--   e<session>:<key>              a session's ephemeral records
--   q<name> NUL h|w <token><row>  a lock's holders and waiters
--   r<key>                        records
--   d<time><row>                  when a row is due for maintenance, such as expiry

local quote, concat = cjson.encode, table.concat
local request = cjson.decode(words[1])
-- If a short batch fell through from the fast path, convert its arguments to a general request.
if words[2] then
  request.session, request.number, request.operations = words[2], words[3] + 0, {}
  for i = 5, #words, 2 do
    local kind, name = words[i + 1] == '' and 'release' or 'request', words[i + 1]
    table.insert(request.operations, { type = kind, id = words[i] + 0, names = { name }, mode = 'exclusive', wait = request.wait })
  end
end

-- This call's budget. A script blocks Redis, so long tasks are spread across several calls.
local stepsLeft = 1024

-- Buffer changes and write them together, because each command has a fixed overhead. `false` stands
-- for a missing row.
local rows, changedRows, changedEntries = {}, {}, {}

local function save(field, row)
  rows[field], changedRows[field] = row, row
end

-- Reads a row stored as a sequence of values. The fast path uses this form, because it's faster to
-- unpack than a table.
local function loadValues(field)
  return cmsgpack.unpack(call('HGET', DATA, field) or '')
end

local function load(field)
  if rows[field] ~= nil then return rows[field] end
  local row, queue, sinceMs = loadValues(field)
  if queue then
    -- The fast path wrote this lock request, so expand it to the full form.
    local token, session, id = row:match('%zh(%d+)c(%x+):(.*)')
    local place = { name = queue:sub(2), state = 'held', heldSinceMs = sinceMs }
    row = { session = session, id = id, token = token, mode = 'exclusive', sinceMs = sinceMs, places = { place } }
  elseif row == true then
    -- The fast path wrote this queue. Save both the queue and its lock request in the full form,
    -- which stops the fast path from releasing the lock.
    local lockRequest = call('ZRANGEBYLEX', INDEX, '[' .. field .. '\0h', '(' .. field .. '\0i')[1]:match('%zh%d+(.*)')
    save(lockRequest, load(lockRequest))
    row = { held = 1, waiting = 0 }
    save(field, row)
  end
  rows[field] = row or false
  return rows[field]
end

-- Fields and packed values from `saveValues`. `writeRows` writes them along with the changed rows.
local packedRows = {}

local function saveValues(field, ...)
  packedRows[#packedRows + 1], packedRows[#packedRows + 2] = field, cmsgpack.pack(...)
end

local function setEntry(entry, isPresent)
  changedEntries[entry] = isPresent
end

-- Splits a long command into several, because Lua can only pass a few thousand arguments.
local function callInParts(command, key, words)
  for from = 1, #words, 2000 do call(command, key, unpack(words, from, math.min(from + 1999, #words))) end
end

local function writeEntries()
  local added, removed = {}, {}
  for entry, isPresent in pairs(changedEntries) do
    if isPresent then added[#added + 1], added[#added + 2] = '0', entry else removed[#removed + 1] = entry end
  end
  changedEntries = {}
  callInParts('ZADD', INDEX, added)
  callInParts('ZREM', INDEX, removed)
end

local function writeRows()
  local put, deleted = packedRows, {}
  for field, row in pairs(changedRows) do
    if row then put[#put + 1], put[#put + 2] = field, cmsgpack.pack(row) else deleted[#deleted + 1] = field end
  end
  callInParts('HSET', DATA, put)
  callInParts('HDEL', DATA, deleted)
end

-- Returns up to `limit` index entries with the prefix, starting after `after`. Byte 255 works as
-- the upper bound because it never appears in UTF-8.
local function entries(prefix, limit, after)
  writeEntries()
  return call('ZRANGEBYLEX', INDEX, after and '(' .. after or '[' .. prefix, '(' .. prefix .. '\255', 'LIMIT', 0, limit)
end

local DIGITS = 16

local function sortable(number)
  return format('%016d', number)
end

-- We build JSON responses by hand, because cjson rounds numbers to 14 digits and encodes an empty
-- list as an object.
local function list(items)
  return '[' .. concat(items, ',') .. ']'
end

local function optional(name, value)
  return value and ',"' .. name .. '":' .. quote(value) or ''
end
