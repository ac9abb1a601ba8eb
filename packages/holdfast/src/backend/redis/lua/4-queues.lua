-- Lock requests and queues, following the rules in `local/machine.ts`. A request has a "place" in
-- the queue for each of its lock names. IDs and tokens are stored as strings, because Lua is slow
-- at formatting numbers.

local DONE, NOT_HELD = '{"type":"done"}', '{"type":"not-held"}'

local function lockRequestField(lockRequest)
  return 'c' .. lockRequest.session .. ':' .. lockRequest.id
end

local function queuePrefix(name, state)
  return 'q' .. name .. (state == 'held' and '\0h' or '\0w')
end

local function queueEntry(lockRequest, place)
  return queuePrefix(place.name, place.state) .. lockRequest.token .. lockRequestField(lockRequest)
end

-- Returns the lock request and place that a queue entry refers to.
local function resolve(name, entry)
  local lockRequest = load(entry:sub(#queuePrefix(name) + DIGITS + 1))
  for _, place in ipairs(lockRequest.places) do
    if place.name == name then return lockRequest, place end
  end
end

local function loadQueue(name)
  return load('q' .. name) or { held = 0, waiting = 0 }
end

-- Returns whether a request can share the lock with its current holders, which all have the same
-- kind of mode.
local function fits(mode, queue)
  if queue.held == 0 then return true end
  if type(mode) == 'table' then return queue.slots and queue.held < mode.permits end
  return mode == 'shared' and queue.isShared
end

local function isFree(name, mode)
  local queue = load('q' .. name)
  return now >= meta.graceUntil and (not queue or (queue.waiting == 0 and fits(mode, queue)))
end

-- `slots` has one character per permit. For example, "x-x" means that slots 0 and 2 are taken.
local function markSlot(queue, slot, mark)
  queue.slots = queue.slots:sub(1, slot) .. mark .. queue.slots:sub(slot + 2)
end

local function enter(lockRequest, place, state)
  local queue = loadQueue(place.name)
  if state == 'held' then
    if queue.held == 0 then
      queue.isShared, queue.slots = lockRequest.mode == 'shared' or nil, type(lockRequest.mode) == 'table' and '' or nil
    end
    if queue.slots then
      place.slot = place.slot or (queue.slots:find('-', 1, true) or #queue.slots + 1) - 1
      markSlot(queue, place.slot, 'x')
    end
    place.heldSinceMs = place.heldSinceMs or wallMs
  end
  if state == 'held' or queue.waiting == 0 then tellFollowers('holders', place.name) end
  place.state, queue[state] = state, queue[state] + 1
  save('q' .. place.name, queue)
  setEntry(queueEntry(lockRequest, place), true)
end

local function leave(lockRequest, place)
  local queue = loadQueue(place.name)
  if place.slot then markSlot(queue, place.slot, '-') end
  if place.state == 'held' then tellFollowers('holders', place.name) end
  queue[place.state] = queue[place.state] - 1
  save('q' .. place.name, queue.held + queue.waiting > 0 and queue)
  setEntry(queueEntry(lockRequest, place), false)
  place.state, place.slot = 'ended', nil
end

-- Grants the lock to as many of the oldest waiters as fit. If grants are paused or the budget runs
-- out, a later call picks up where this one left off.
local function promote(name)
  while true do
    local queue = load('q' .. name)
    if not queue or queue.waiting == 0 or (queue.held > 0 and not queue.isShared and not queue.slots) then return end
    if now < meta.graceUntil or stepsLeft <= 0 then return reschedule('q' .. name, nil, meta.graceUntil) end
    local lockRequest, place = resolve(name, entries(queuePrefix(name, 'waiting'), 1)[1])
    local isWanted = isLive(load('s' .. lockRequest.session))
    if isWanted and not fits(lockRequest.mode, queue) then return end
    stepsLeft = stepsLeft - 2
    leave(lockRequest, place)
    if isWanted then enter(lockRequest, place, 'held') end
    save(lockRequestField(lockRequest), lockRequest)
    tellSession(lockRequest.session, isWanted and noticeOf(lockRequest, place))
  end
end

local function addLockRequest(lockRequest)
  local field = lockRequestField(lockRequest)
  save(field, lockRequest)
  setEntry(field, true)
end

local function applyRequest(session, operation)
  local mode, places, notices = operation.mode, {}, {}
  if not operation.wait then
    -- While grants are paused after data loss, return an error instead of "busy". Otherwise, the
    -- caller would assume that another process holds the lock and is doing the job.
    if now < meta.graceUntil then
      return format('{"type":"rejected","code":"unavailable","message":"Redis may have lost locks in a restart, flush, or '
        .. 'failover, so no locks will be granted for another %d ms."}', meta.graceUntil - now)
    end
    for _, name in ipairs(operation.names) do
      if not isFree(name, mode) then return '{"type":"busy"}' end
    end
  end
  local token = drawToken()
  local lockRequest = {
    session = session, id = format('%d', operation.id), token = sortable(token),
    mode = mode, value = operation.value, sinceMs = wallMs, places = places,
  }
  addLockRequest(lockRequest)
  for i, name in ipairs(operation.names) do
    local place = { name = name }
    places[i] = place
    enter(lockRequest, place, isFree(name, mode) and 'held' or 'waiting')
    if place.state == 'held' then notices[#notices + 1] = noticeOf(lockRequest, place) end
    if now < meta.graceUntil then promote(name) end
  end
  return format('{"type":"requested","token":%d,"notices":[%s]}', token, concat(notices, ','))
end

local function release(field)
  local lockRequest = load(field)
  if not lockRequest then return DONE end
  for _, place in ipairs(lockRequest.places) do
    if place.state ~= 'ended' then
      leave(lockRequest, place)
      promote(place.name)
    end
  end
  save(field, false)
  setEntry(field, false)
  return DONE
end

local function proclaim(field, value)
  local lockRequest = load(field)
  if not lockRequest or lockRequest.places[1].state ~= 'held' then return NOT_HELD end
  lockRequest.value = value
  save(field, lockRequest)
  tellFollowers('holders', lockRequest.places[1].name)
  return DONE
end

local function findHolder(hold)
  local entry = entries(queuePrefix(hold.name, 'held') .. sortable(hold.token), 1)[1]
  if not entry then return end
  local lockRequest, place = resolve(hold.name, entry)
  if (lockRequest.generation or 0) == hold.generation then return lockRequest, place end
end

-- Finds a holder with a live session. Holders from older epochs don't count, because they may have
-- been replaced in the data that was lost.
local function findLiveHolder(hold)
  local lockRequest, place = findHolder(hold)
  if lockRequest and isLive(load('s' .. lockRequest.session)) then return lockRequest, place end
end

local function endHold(lockRequest, place, note)
  leave(lockRequest, place)
  place.note = note
  save(lockRequestField(lockRequest), lockRequest)
  tellSession(lockRequest.session, noticeOf(lockRequest, place))
end

-- Tells the first few waiters to reread, because the holder may now expire sooner than they expect.
-- A call from any one of them is enough to expire the session.
local function warnWaiters(name)
  if loadQueue(name).waiting == 0 then return end
  for _, entry in ipairs(entries(queuePrefix(name, 'waiting'), 3)) do tellSession(resolve(name, entry).session) end
end

local function move(session, id, hold)
  local old, from = findLiveHolder(hold)
  if not old then return NOT_HELD end
  local place = { name = hold.name, state = 'held', slot = from.slot, heldSinceMs = from.heldSinceMs }
  local lockRequest = {
    session = session, id = format('%d', id), token = old.token, generation = hold.generation + 1,
    mode = old.mode, value = old.value, sinceMs = old.sinceMs, places = { place },
  }
  addLockRequest(lockRequest)
  -- The new request took over the slot, so ending the old request must not free it.
  from.slot = nil
  enter(lockRequest, place, 'held')
  endHold(old, from)
  if load('s' .. session).expiresAt < load('s' .. old.session).expiresAt then warnWaiters(hold.name) end
  return DONE
end

local function breakHold(hold, note)
  local lockRequest, place = findHolder(hold)
  if not lockRequest then return NOT_HELD end
  endHold(lockRequest, place, not isFull and note or nil)
  promote(hold.name)
  return DONE
end
