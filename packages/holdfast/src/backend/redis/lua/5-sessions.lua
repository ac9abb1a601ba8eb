-- Sessions, batches, records, and maintenance such as expiry. Scripts can't run on a timer, so the
-- next call from any client performs whatever maintenance is due.

-- The change log's retention time and maximum length. A follower that falls further behind has to
-- reread all its records.
local LOG_MS, LOG_LENGTH_MAX = 60000, 10000
local NO_SPACE = '{"type":"rejected","code":"no-space","message":"Redis is full. Delete keys or raise maxmemory."}'

-- The log holds entries `meta.forgotten + 1` through `meta.changes`. Each new entry prunes up to
-- two old ones, so the log shrinks again after a burst.
local function logChange(key)
  meta.changes = meta.changes + 1
  save(format('l%d', meta.changes), { key, now })
  for _ = 1, 2 do
    local oldest = format('l%d', meta.forgotten + 1)
    if meta.changes - meta.forgotten <= LOG_LENGTH_MAX and load(oldest)[2] > now - LOG_MS then return end
    save(oldest, false)
    meta.forgotten = meta.forgotten + 1
  end
end

-- Stores a record, or deletes it if `record` is false.
local function setRecord(key, record)
  local old = load('r' .. key)
  if not old and not record then return end
  if old and old.session then setEntry('e' .. old.session .. ':' .. key, false) end
  if record and record.session then setEntry('e' .. record.session .. ':' .. key, true) end
  save('r' .. key, record)
  setEntry('r' .. key, record ~= false)
  logChange(key)
  tellFollowersOfKey(key)
end

local function write(session, operation)
  for _, change in ipairs(operation.changes) do
    if isFull and change.value ~= cjson.null then return NO_SPACE end
  end
  for _, hold in ipairs(operation.holds) do
    if not findLiveHolder(hold) then return NOT_HELD end
  end
  for _, expected in ipairs(operation.expect) do
    local record = load('r' .. expected.key)
    if (record and record.version or 0) ~= expected.version then return '{"type":"conflict"}' end
  end
  local version = drawToken()
  for _, change in ipairs(operation.changes) do
    local record = { value = change.value, version = version, session = change.isEphemeral and session or nil }
    setRecord(change.key, change.value ~= cjson.null and record)
  end
  return format('{"type":"written","version":%d}', version)
end

local function setDeadline(id, session, expiresAt)
  reschedule('s' .. id, session.expiresAt, expiresAt)
  session.expiresAt = expiresAt
  save('s' .. id, session)
end

-- Add a millisecond to the deadline, because `now` is rounded down and a session must not expire
-- early.
local function renew(id, session)
  setDeadline(id, session, now + session.ttlMs + 1)
  if session.hasRequested then rememberTtl(session.ttlMs) end
end

-- Releases a lock, and returns `not-held` if it was already lost, which `holdfast/redlock` has to
-- report.
local function releaseStrictly(field)
  local result = DONE
  for _, place in ipairs(load(field) and load(field).places or {}) do
    if place.state == 'ended' then result = NOT_HELD end
  end
  release(field)
  return result
end

local function applyOne(id, session, operation)
  local kind = operation.type
  if kind == 'release' then return (session.isStrict and releaseStrictly or release)(format('c%s:%d', id, operation.id)) end
  if kind == 'write' then return write(id, operation) end
  if kind == 'break' then return breakHold(operation.hold, operation.note) end
  -- `holdfast/redlock` extends a lock by moving it. Allow that even when Redis is full, so that
  -- holders don't lose their locks.
  if isFull and not (kind == 'move' and session.isStrict) then return NO_SPACE end
  if kind == 'proclaim' then return proclaim(format('c%s:%d', id, operation.id), operation.value) end
  session.hasRequested = true
  if kind == 'move' then return move(id, operation.id, operation.hold) end
  return applyRequest(id, operation)
end

-- Applies the session's next batch, or returns the previous results for a retry. Returns nil if the
-- batch number is out of sequence.
local function apply(id, session, batch)
  local number, results = loadValues('b' .. id)
  if batch.number == number then
    -- The fast path only stores the batch's token, and the client rebuilds the results from that.
    if type(results) == 'number' then return format('%d', results) end
    -- The original response's notices weren't stored, so have the session reread its lock requests.
    tellSession(id)
  elseif batch.number == (number or 0) + 1 then
    results = {}
    for i, operation in ipairs(batch.operations) do results[i] = applyOne(id, session, operation) end
    results = list(results)
    if session.hasRequested then rememberTtl(session.ttlMs) end
    save('s' .. id, session)
    -- Storing the epoch in this row enables the fast path for the session. Wait until after its
    -- first lock request, because only the general path records the session's TTL.
    saveValues('b' .. id, batch.number, results, session.hasRequested and session.epoch)
  else
    return
  end
  return '{"results":' .. results .. ',"notices":' .. list(ownNotices) .. '}'
end

-- Removes as many of an expired session's lock requests and records as the budget allows. Returns
-- whether the session is completely gone.
local function clearSession(id)
  for _, field in ipairs(entries('c' .. id .. ':', stepsLeft + 1)) do
    if stepsLeft <= 0 then return false end
    stepsLeft = stepsLeft - 2 * #load(field).places
    release(field)
  end
  local prefix = 'e' .. id .. ':'
  for _, entry in ipairs(entries(prefix, math.max(stepsLeft, 0) + 1)) do
    if stepsLeft <= 0 then return false end
    stepsLeft = stepsLeft - 1
    setRecord(entry:sub(#prefix + 1), false)
  end
  tellSession(id)
  save('s' .. id, false)
  save('b' .. id, false)
  return true
end

-- Expires sessions and followers, and resumes postponed grants. Returns whether it finished. Until
-- it does, the script only serves renewals, so that clients never see a partial cleanup.
local function doDueWork()
  while meta.dueAt and meta.dueAt <= now do
    if stepsLeft <= 0 then return false end
    local entry = entries('d', 1)[1]
    meta.dueAt = entry and tonumber(entry:sub(2, DIGITS + 1))
    if not entry or meta.dueAt > now then break end
    local kind, subject = entry:sub(DIGITS + 2, DIGITS + 2), entry:sub(DIGITS + 3)
    if kind == 's' and not clearSession(subject) then return false end
    setEntry(entry, false)
    if kind == 'q' then promote(subject) end
    if kind == 'f' then save(kind .. subject, false) end
    stepsLeft = stepsLeft - 4
  end
  return true
end
