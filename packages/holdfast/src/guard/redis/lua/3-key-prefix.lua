-- Puts the client's `keyPrefix` before the keys of a command, and returns nothing or an error. Redis names the keys, but
-- not their positions, and a value can equal a key. So it is asked again, with positions in place of all such words.
local function prefixKeys(command)
  if #command == 1 then return end
  local keys = redis.pcall('COMMAND', 'GETKEYS', unpack(command))
  if keys.err then return not string.find(keys.err, 'no key arguments') and keys or nil end
  local isKey, numbered = {}, {command[1]}
  for _, key in ipairs(keys) do isKey[key] = true end
  for i = 2, #command do numbered[i] = isKey[command[i]] and '#' .. i or command[i] end
  local positions = redis.pcall('COMMAND', 'GETKEYS', unpack(numbered))
  local ambiguous = {err = 'a key equals a keyword or a count of the command, so it cannot get the keyPrefix'}
  if #positions ~= #keys then return ambiguous end
  for i, key in ipairs(keys) do
    local at = tonumber(string.match(positions[i], '^#(%d+)$'))
    if not at or command[at] ~= key then return ambiguous end
    command[at] = call.keyPrefix .. key
  end
end
