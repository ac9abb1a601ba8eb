-- Handles one request. See `database/protocol.ts` for the types. The response is null if the
-- session is gone. It's false if maintenance used up this call's budget, in which case the client
-- must resend the request.

local function readStatus()
  return format('{"backendId":%s,"epoch":"%s","lastToken":%d}', quote(meta.backendId), meta.epoch, meta.lastToken)
end

local function openSession()
  local id, ttlMs = newId(), math.ceil(request.ttlMs)
  renew(id, { epoch = meta.epoch, ttlMs = ttlMs, by = request.by, channel = request.channel, isStrict = request.isStrict })
  return format('{"id":"%s","ttlMs":%d,"backendId":%s,"epoch":"%s"}', id, ttlMs, quote(meta.backendId), meta.epoch)
end

local function dispatch(kind, id)
  local session = id and load('s' .. id)
  if kind == 'renew' then
    if not isLive(session) then return end
    -- After undetected data loss, the session may be missing a request or release that we
    -- acknowledged.
    if (loadValues('b' .. id) or 0) < (request.lastBatch or 0) then return end
    renew(id, session)
    return '{"notices":[]}'
  end
  if kind == 'end' and session then setDeadline(id, session, 0) end
  if not doDueWork() then return 'false' end

  if kind == 'apply' then return isLive(session) and apply(id, session, request) end
  if kind == 'notices' and request.names then return isLive(session) and readGrants(id, request.names) end
  if kind == 'notices' then return isLive(session) and readNotices(id, request.after) end
  if kind == 'open' then return openSession() end
  if kind == 'end' then return 'true' end
  if kind == 'queues' then return readPage('q', request) end
  if kind == 'records' then return readPage('r', request) end
  if kind == 'holders' then return readHolders(request.name) end
  if kind == 'changes' then return readChanges(request.prefix, request.cursor) end
  if kind == 'follow' then
    follow(request.kind, request.topic, request.channel)
    return 'true'
  end
  if kind == 'epoch' and request.after == meta.epoch then
    beginEpoch(request.above)
    meta.backendId, meta.lostAt = request.backendId or meta.backendId, nil
  end
  return readStatus()
end

checkEpoch(request.seen)
local response = dispatch(request.type, request.session) or 'null'
saveGate()
writeEntries()
writeRows()
-- PUBLISH can fail, for example if the user lost its channel permissions. That's safe to ignore,
-- because receivers also poll.
for _, message in ipairs(messages) do redis.pcall('PUBLISH', message[1], message[2]) end
return format('{"response":%s,"dueMs":%s,"seen":{"backendId":%s,"epoch":"%s","token":%d,"atMs":%d%s}%s}', response,
  meta.dueAt and format('%d', math.max(meta.dueAt - now, 0)) or 'null', quote(meta.backendId), meta.epoch, meta.lastToken,
  now, optional('ttlMs', meta.ttlMs), optional('hasInfoFailed', CALLS_INFO and not replicationId))
