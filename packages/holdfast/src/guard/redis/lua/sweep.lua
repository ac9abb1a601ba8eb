-- Prunes unused high-water marks, and raises the floor to cover them.
-- KEYS: the guard's two keys.
-- ARGV: the fields of `Sweep`, the current time, and how many marks to examine.
local keys = redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', '(' .. ARGV[1], 'LIMIT', 0, ARGV[4])
for _, key in ipairs(keys) do
  local token = redis.call('HGET', key, 'readers') or redis.call('HGET', key, 'token') or '0'
  if tonumber(token) > tonumber(ARGV[2]) then
    redis.call('ZADD', KEYS[2], ARGV[3], key)
  else
    if tonumber(token) > tonumber(redis.call('HGET', KEYS[1], 'floor') or 0) then
      redis.call('HSET', KEYS[1], 'floor', token)
    end
    redis.call('DEL', key)
    redis.call('ZREM', KEYS[2], key)
  end
end
return {#keys}
