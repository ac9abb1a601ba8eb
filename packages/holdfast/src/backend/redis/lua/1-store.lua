-- The general path begins here. All data is in two keys that share a slot, have no TTL and are never empty, so a missing
-- key is a loss.
--
-- The hash has rows in MessagePack:         The sorted set is an index. All scores are 0, so entries sort by bytes:
--   meta                                      c<session>:<id>               the lock requests of a session
--   s<session>       a session                e<session>:<key>              its ephemeral records
--   b<session>       its last batch           q<name> NUL h|w <token><row>  the holders and waiters of a name
--   c<session>:<id>  a lock request                  r<key>                        the records
--   q<name>          the counts of a queue    d<time><row>                  when a row needs attention
--   r<key>           a record
--   l<number>        a key that has changed, and when
--   f<kind>:<topic>  followers
--   gate             the last token, and when the short path may run

local quote, concat = cjson.encode, table.concat
local request = cjson.decode(words[1])
-- If the short path has declined a batch, its words are converted into a general request.
if words[2] then
  request.session, request.number, request.operations = words[2], words[3] + 0, {}
  for i = 5, #words, 2 do
    local kind, name = words[i + 1] == '' and 'release' or 'request', words[i + 1]
    table.insert(request.operations, { type = kind, id = words[i] + 0, names = { name }, mode = 'exclusive', wait = request.wait })
  end
end

-- The budget of work for this call. Redis serves nothing else during a script, so longer work is spread over several
-- calls.
local stepsLeft = 1024

-- Changes are collected and written together, because each command has a fixed cost. A missing row is `false`.
local rows, changedRows, changedEntries = {}, {}, {}

local function save(field, row)
  rows[field], changedRows[field] = row, row
end

-- Reads a row as a sequence of values. The short path uses such rows, because they are quicker to unpack than a table.
local function loadValues(field)
  return cmsgpack.unpack(call('HGET', DATA, field) or '')
end

local function load(field)
  if rows[field] ~= nil then return rows[field] end
  local row, queue, sinceMs = loadValues(field)
  if queue then
    -- The short path has written this lock request, so it is expanded to the full form.
    local token, session, id = row:match('%zh(%d+)c(%x+):(.*)')
    local place = { name = queue:sub(2), state = 'held', heldSinceMs = sinceMs }
    row = { session = session, id = id, token = token, mode = 'exclusive', sinceMs = sinceMs, places = { place } }
  elseif row == true then
    -- The short path has written this queue. The queue and its lock request are saved in the full form, so that the short path
    -- no longer releases the lock request.
    local lockRequest = call('ZRANGEBYLEX', INDEX, '[' .. field .. '\0h', '(' .. field .. '\0i')[1]:match('%zh%d+(.*)')
    save(lockRequest, load(lockRequest))
    row = { held = 1, waiting = 0 }
    save(field, row)
  end
  rows[field] = row or false
  return rows[field]
end

-- The fields and packed values of `saveValues`, which `writeRows` writes together with the changed rows.
local packedRows = {}

local function saveValues(field, ...)
  packedRows[#packedRows + 1], packedRows[#packedRows + 2] = field, cmsgpack.pack(...)
end

local function setEntry(entry, isPresent)
  changedEntries[entry] = isPresent
end

-- Splits a long command, because Lua can pass only a few thousand arguments.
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

-- Returns the first entries of the index that have the prefix and follow `after`. The byte 255 ends the range, because
-- UTF-8 never contains it.
local function entries(prefix, limit, after)
  writeEntries()
  return call('ZRANGEBYLEX', INDEX, after and '(' .. after or '[' .. prefix, '(' .. prefix .. '\255', 'LIMIT', 0, limit)
end

local DIGITS = 16

local function sortable(number)
  return format('%016d', number)
end

-- Answers are written by hand, because cjson rounds numbers to 14 digits, and makes an object of an empty list.
local function list(items)
  return '[' .. concat(items, ',') .. ']'
end

local function optional(name, value)
  return value and ',"' .. name .. '":' .. quote(value) or ''
end
