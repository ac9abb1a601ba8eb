-- The numbered files are concatenated into one script. This part implements the fencing rule from
-- `marks/mark.ts`.
local call = cjson.decode(ARGV[1])
local FIELDS = {'token', 'readers', 'session', 'holder', 'atMs'}

local function readMark(key, floor)
  local mark = {}
  for i, value in ipairs(redis.call('HMGET', key, unpack(FIELDS))) do mark[FIELDS[i]] = value or nil end
  if mark.token then return mark end
  return {token = floor or '0', isFloor = floor and true}
end

local function compare(token)
  return tonumber(call.token) - tonumber(token)
end

local function compareWithNewest(mark)
  return compare(mark.readers or mark.token)
end

local function isRejected(mark)
  if mark.isFloor then return tonumber(call.token) <= tonumber(mark.token) end
  local toWriter, toNewest = compare(mark.token), compareWithNewest(mark)
  if call.access == 'read' and mark.readers then return toWriter < 0 end
  local isRival = toNewest == 0 and call.session and mark.session and call.session ~= mark.session
  return toNewest < 0 or isRival or call.access == 'single-use' and toWriter <= 0
end

local function raise(key, mark)
  local isNewest = compareWithNewest(mark) > 0
  if call.access == 'read' or call.access == 'fence' then
    if not isNewest then return end
    redis.call('HSET', key, 'token', mark.token, 'readers', call.token)
  else
    if compare(mark.token) <= 0 then return end
    redis.call('HSET', key, 'token', call.token)
    redis.call('HDEL', key, 'readers')
  end
  redis.call('HSET', key, 'holder', call.holder or '', 'atMs', call.atMs)
  if call.session then redis.call('HSET', key, 'session', call.session)
  elseif isNewest then redis.call('HDEL', key, 'session') end
end
