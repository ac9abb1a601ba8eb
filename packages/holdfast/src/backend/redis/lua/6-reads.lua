-- Read queries. A page is cut short when the call's budget runs out, but not before it has at least
-- one item. Each queue is always read in full.

local BYTES_PER_STEP = 4096

local function readLockRequests(name, state, hasTtl)
  local items = {}
  for _, entry in ipairs(entries(queuePrefix(name, state), -1)) do
    local lockRequest, place = resolve(name, entry)
    local session = load('s' .. lockRequest.session)
    stepsLeft = stepsLeft - 2
    -- Hide waiters from older epochs, which aren't removed until they reach the front of the queue.
    if state == 'held' or isLive(session) then
      items[#items + 1] = quote(session.by):sub(1, -2)
        .. format(',"token":%d,"generation":%d,"session":"%s","sinceMs":%d', lockRequest.token, lockRequest.generation or 0,
          lockRequest.session, lockRequest.sinceMs)
        .. optional('mode', lockRequest.mode) .. optional('value', lockRequest.value) .. optional('slot', place.slot)
        .. optional('heldSinceMs', place.heldSinceMs) .. optional('ttlLeftMs', hasTtl and session.expiresAt - now - 1) .. '}'
    end
  end
  return list(items)
end

local function readQueue(name)
  local holders = readLockRequests(name, 'held', true)
  local isSkipped = request.needsWaiters == false and holders ~= '[]'
  local waiters = isSkipped and '[]' or readLockRequests(name, 'waiting')
  if holders == '[]' and waiters == '[]' then return nil end
  return '{"name":' .. quote(name) .. ',"holders":' .. holders .. ',"waiters":' .. waiters .. '}'
end

local function readRecord(key)
  local record = load('r' .. key)
  if not record then return nil end
  stepsLeft = stepsLeft - 1 - math.floor(#record.value / BYTES_PER_STEP)
  return '{"key":' .. quote(key) .. ',"value":' .. quote(record.value) .. format(',"version":%d}', record.version)
end

-- Appends the queues (section 'q') or records (section 'r') under a prefix to `items`. If there are
-- more to read, returns the last name or key.
local function scan(section, query, items)
  local read, after = section == 'q' and readQueue or readRecord, query.after
  while true do
    local entry = entries(section .. query.prefix, 1, after and section .. after .. '\0\255')[1]
    if not entry then return nil end
    if after ~= query.after and #items > 0 and (#items == query.limit or stepsLeft <= 0) then return after end
    after = entry:match('^.(%Z*)')
    items[#items + 1] = read(after)
  end
end

local function readPage(section, query)
  local items, read = {}, section == 'q' and readQueue or readRecord
  for _, name in ipairs(query.exactly or {}) do items[#items + 1] = read(name) end
  local hasMore = not query.exactly and scan(section, query, items) ~= nil
  return '{"epoch":"' .. meta.epoch .. '","items":' .. list(items) .. ',"hasMore":' .. tostring(hasMore) .. '}'
end

-- Returns one page of a session's lock requests, with an `after` cursor if there may be more.
local function readNotices(id, after)
  local notices = {}
  for _, field in ipairs(entries('c' .. id .. ':', math.max(stepsLeft, 1), after)) do
    local lockRequest = load(field)
    for _, place in ipairs(lockRequest.places) do notices[#notices + 1] = noticeOf(lockRequest, place) end
    stepsLeft = stepsLeft - #lockRequest.places
    if stepsLeft <= 0 then return '{"notices":' .. list(notices) .. optional('after', field) .. '}' end
  end
  return '{"notices":' .. list(notices) .. '}'
end

-- Returns a session's granted requests for these locks. The cost is independent of the number of
-- waiters.
local function readGrants(id, names)
  local notices = {}
  for _, name in ipairs(names) do
    for _, entry in ipairs(entries(queuePrefix(name, 'held'), -1)) do
      if entry:find('c' .. id .. ':', #queuePrefix(name) + DIGITS + 1, true) then
        notices[#notices + 1] = noticeOf(resolve(name, entry))
      end
    end
  end
  return '{"notices":' .. list(notices) .. '}'
end

-- Returns the changes since the cursor, followed by more records if the initial scan is still in
-- progress. Merging pages until `hasMore` is false gives a consistent snapshot, because each key is
-- reread after its last change.
local function readChanges(prefix, cursor)
  local isWhole = not cursor or cursor.epoch ~= meta.epoch or cursor.changes < meta.forgotten
  if isWhole then cursor = { epoch = meta.epoch, changes = meta.changes, isScanning = true } end
  local records, deleted, isRead = {}, {}, {}
  while cursor.changes < meta.changes and stepsLeft > 0 do
    cursor.changes, stepsLeft = cursor.changes + 1, stepsLeft - 0.25
    local key = load(format('l%d', cursor.changes))[1]
    if not isRead[key] and key:sub(1, #prefix) == prefix then
      isRead[key] = true
      local record = readRecord(key)
      table.insert(record and records or deleted, record or quote(key))
    end
  end
  if cursor.isScanning then
    cursor.after = scan('r', { prefix = prefix, after = cursor.after }, records)
    cursor.isScanning = cursor.after ~= nil
  end
  return format('{"epoch":"%s","cursor":%s,"isWhole":%s,"hasMore":%s,"records":%s,"deleted":%s}', meta.epoch,
    quote(cursor), tostring(isWhole), tostring(cursor.isScanning or cursor.changes < meta.changes), list(records), list(deleted))
end

-- Returns a lock's holders and its first waiter's token, for followers.
local function readHolders(name)
  local holders = readLockRequests(name, 'held')
  local entry = entries(queuePrefix(name, 'waiting'), 1)[1]
  local firstWaiter = entry and format('%d', tonumber(resolve(name, entry).token)) or 'null'
  return '{"holders":' .. holders .. ',"firstWaiter":' .. firstWaiter .. '}'
end
