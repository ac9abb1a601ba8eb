-- Notifications. Each process has its own channel, so it only receives messages that affect it.

local FOLLOWER_MS = 60000

-- Channel and message pairs to publish at the end of the script.
local messages = {}
-- Notices for the session that sent this batch. They go in the response instead of being published.
local ownNotices = {}
local toldFollowers = {}

local function noticeOf(lockRequest, place)
  return '{"id":' .. lockRequest.id .. ',"name":' .. quote(place.name) .. ',"state":"' .. place.state .. '"'
    .. optional('slot', place.slot) .. optional('note', place.note) .. '}'
end

-- If `notice` is omitted, the session rereads all its lock requests.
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

-- Notifies the followers of every prefix of the key. The `lengths` row lists which prefix lengths
-- are being followed, so we only have to look those up.
local function tellFollowersOfKey(key)
  for length in pairs(load('lengths') or {}) do tellFollowers('records', key:sub(1, length)) end
end

-- Extends one entry in a table of deadlines, and removes expired entries.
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
  -- Loading the queue expands a compact lock request to its full form. Otherwise, the fast path
  -- could release the lock without notifying followers.
  if kind == 'holders' then load('q' .. topic) end
  if kind == 'records' then save('lengths', refresh(load('lengths') or {}, #topic)) end
end
