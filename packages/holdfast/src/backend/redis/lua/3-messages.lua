-- Messages go only to the processes that they concern, each of which has its own channel.

local FOLLOWER_MS = 60000

-- Pairs of channel and text, to publish at the end.
local messages = {}
-- The notices for the session that sent this batch. They travel in the answer, and are not published.
local ownNotices = {}
local toldFollowers = {}

local function noticeOf(lockRequest, place)
  return '{"id":' .. lockRequest.id .. ',"name":' .. quote(place.name) .. ',"state":"' .. place.state .. '"'
    .. optional('slot', place.slot) .. optional('note', place.note) .. '}'
end

-- A message without a notice makes the session read all its lock requests.
local function tellSession(id, notice)
  if notice and request.type == 'apply' and id == request.session then return table.insert(ownNotices, notice) end
  local text = '{"kind":"session","topic":"' .. id .. (notice and '","notice":' .. notice .. '}' or '"}')
  table.insert(messages, { load('s' .. id).channel, text })
end

local function tellFollowers(kind, topic)
  if (meta.followedUntil or 0) < now then return end
  local field = 'f' .. kind .. ':' .. topic
  local followers = not toldFollowers[field] and load(field)
  if not followers then return end
  toldFollowers[field] = true
  for channel in pairs(followers.channels) do table.insert(messages, { channel, quote({ kind = kind, topic = topic }) }) end
end

-- Notifies the followers of each prefix of the key. The row `lengths` lists the lengths of all followed prefixes, so
-- that only these must be looked up.
local function tellFollowersOfKey(key)
  for length in pairs(load('lengths') or {}) do tellFollowers('records', key:sub(1, length)) end
end

-- Renews one member of a table of deadlines, and drops those that are over.
local function refresh(deadlines, member)
  for other, expiresAt in pairs(deadlines) do
    if expiresAt <= now then deadlines[other] = nil end
  end
  deadlines[member] = now + FOLLOWER_MS
  return deadlines
end

local function follow(kind, topic, channel)
  local field = 'f' .. kind .. ':' .. topic
  local old = load(field) or { channels = {} }
  meta.followedUntil = now + FOLLOWER_MS
  save(field, { channels = refresh(old.channels, channel), expiresAt = meta.followedUntil })
  reschedule(field, old.expiresAt, meta.followedUntil)
  -- Loading gives a short lock request its full form. The short path would release it without telling the followers.
  if kind == 'holders' then load('q' .. topic) end
  if kind == 'records' then save('lengths', refresh(load('lengths') or {}, #topic)) end
end
