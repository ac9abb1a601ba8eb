-- Adds the client's `keyPrefix` to a command's keys, and returns nil or an error. Redis tells us
-- the keys but not their positions, and a value can be identical to a key. To find the positions,
-- we replace each candidate with its index and ask again.
local function prefixKeys(command)
  if #command == 1 then return end
  local keys = redis.pcall('COMMAND', 'GETKEYS', unpack(command))
  if keys.err then return not string.find(keys.err, 'no key arguments') and keys or nil end
  local isKey, numbered = {}, {command[1]}
  for _, key in ipairs(keys) do isKey[key] = true end
  for i = 2, #command do numbered[i] = isKey[command[i]] and '#' .. i or command[i] end
  local positions = redis.pcall('COMMAND', 'GETKEYS', unpack(numbered))
  local ambiguous = {err = "The keyPrefix can't be applied, because a key is identical to a keyword or count in the command."}
  if #positions ~= #keys then return ambiguous end
  for i, key in ipairs(keys) do
    local at = tonumber(string.match(positions[i], '^#(%d+)$'))
    if not at or command[at] ~= key then return ambiguous end
    command[at] = call.keyPrefix .. key
  end
end
