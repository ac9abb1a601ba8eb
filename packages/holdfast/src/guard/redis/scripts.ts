/**
 * The guard's Lua scripts. Redis runs no other command during a script. Lua compares all tokens exactly, but formats
 * numbers with only 14 digits, so the scripts store and return the text that they were given.
 *
 * A mark is a hash with the fields of `Mark`. Two keys belong to the whole guard: a hash with `authority` and `floor`,
 * and a sorted set with the last use of each mark that may be forgotten.
 */
import { createHash } from 'node:crypto';

/** After this time without a run, a mark may forget the runs of a guard. */
const IDLE_MS_MAX = 3_600_000;
export const SWEPT_MARKS_MAX = 100;

/** The first item of the answer of `ADMIT`, and what follows it. */
export const ANSWER = {
  /** The number of the mark, and the mark as JSON. */
  refused: 0,
  /** The answers of the commands. */
  admitted: 1,
  /** The pinned authority. */
  otherAuthority: 2,
  /** Nothing: this run was already carried out. */
  repeated: 3,
  /** The number of the command, and its error. */
  commandFailed: 4,
} as const;

export interface Script {
  readonly source: string;
  readonly sha: string;
}

function script(source: string): Script {
  return { source, sha: createHash('sha1').update(source).digest('hex') };
}

/** The rule of `marks/mark.ts`. */
const RULE = `
local FIELDS = {'token', 'generation', 'readers', 'readersGeneration', 'session', 'holder', 'atMs'}
local function readMark(key, floor)
  local mark = {}
  for i, value in ipairs(redis.call('HMGET', key, unpack(FIELDS))) do mark[FIELDS[i]] = value or nil end
  if mark.token then return mark end
  return {token = floor or '0', isFloor = floor and true}
end
local function compare(token, generation)
  local order = tonumber(call.token) - tonumber(token)
  if order ~= 0 then return order end
  return tonumber(call.generation) - tonumber(generation or 0)
end
local function compareWithNewest(mark)
  if mark.readers then return compare(mark.readers, mark.readersGeneration) end
  return compare(mark.token, mark.generation)
end
local function isRefused(mark)
  if mark.isFloor then return tonumber(call.token) <= tonumber(mark.token) end
  local toWriter, toNewest = compare(mark.token, mark.generation), compareWithNewest(mark)
  if call.access == 'read' and mark.readers then return toWriter < 0 end
  local isRival = toNewest == 0 and call.session and mark.session and call.session ~= mark.session
  return toNewest < 0 or isRival or call.access == 'single-use' and toWriter <= 0
end
local function raise(key, mark)
  local isNewest = compareWithNewest(mark) > 0
  if call.access == 'read' or call.access == 'fence' then
    if not isNewest then return end
    redis.call('HSET', key, 'token', mark.token, 'readers', call.token, 'readersGeneration', call.generation)
  else
    if compare(mark.token, mark.generation) <= 0 then return end
    redis.call('HSET', key, 'token', call.token, 'generation', call.generation)
    redis.call('HDEL', key, 'readers', 'readersGeneration')
  end
  redis.call('HSET', key, 'holder', call.holder or '', 'atMs', call.atMs)
  if call.session then redis.call('HSET', key, 'session', call.session)
  elseif isNewest then redis.call('HDEL', key, 'session') end
end`;

/**
 * A client sends a run again after a lost answer, and the first copy may arrive at any later time. So the first mark
 * has a field for each guard, with the time, the lowest unanswered number, and the numbers from there on that were
 * carried out. A lower number is refused: its caller already has an answer, or an error. A read has no number,
 * and only raises the lowest one.
 */
const RUNS = `
local function withRun(stored, run)
  local known, numbers = string.match(stored or '0 0', ' (%d+)(.*)')
  local lowest, done = math.max(run.lowestOpen, tonumber(known)), ''
  if not run.number then return lowest > tonumber(known) and lowest .. numbers end
  if run.number < lowest then return nil end
  for number in string.gmatch(numbers, '%d+') do
    if tonumber(number) == run.number then return nil end
    if tonumber(number) >= lowest then done = done .. ' ' .. number end
  end
  return lowest .. done .. ' ' .. run.number
end
local function storeRuns(field, runs)
  -- The time of Redis in ms. With the clock of a guard that is hours off, a run could be forgotten too early.
  local now = redis.call('TIME')[1] .. '000'
  if redis.call('HSET', KEYS[1], field, now .. ' ' .. runs) == 0 then return end
  -- The first run of a guard forgets the runs of idle guards. It reads only a part of the fields, which may be many.
  local part = redis.call('HSCAN', KEYS[1], redis.call('HGET', KEYS[1], 'cursor') or '0', 'COUNT', 20)
  redis.call('HSET', KEYS[1], 'cursor', part[1])
  local fields = part[2]
  for i = 1, #fields, 2 do
    local at = string.match(fields[i], '^runs:') and string.match(fields[i + 1], '^%d+')
    if at and tonumber(at) < tonumber(now) - ${IDLE_MS_MAX} then redis.call('HDEL', KEYS[1], fields[i]) end
  end
end`;

/**
 * Puts the client's `keyPrefix` before the keys of a command, and returns nothing or an error. Redis names the keys, but
 * not their positions, and a value can equal a key. So it is asked again, with positions in place of all such words.
 */
const PREFIX = `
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
end`;

/** The number of keys in the command ARGV, or 0 if a script cannot ask for them. */
export const COUNT_KEYS: Script = script(
  `return {#redis.pcall('COMMAND', 'GETKEYS', unpack(ARGV))}`,
);

/**
 * Raises all marks or none, and then runs the commands. KEYS: `call.marks` marks, the guard's two keys if
 * `call.hasGuardKeys`, and the user's. ARGV: `call` as JSON, and each command as its length and words.
 */
export const ADMIT: Script = script(`
local call = cjson.decode(ARGV[1])
${RULE}
${RUNS}
${PREFIX}
local runs = call.run and withRun(redis.call('HGET', KEYS[1], call.run.field), call.run)
if call.run and call.run.number and not runs then return {${ANSWER.repeated}} end
local guard, uses = KEYS[call.marks + 1], KEYS[call.marks + 2]
local authority, floor
if call.hasGuardKeys then authority, floor = unpack(redis.call('HMGET', guard, 'authority', 'floor')) end
if authority and call.authority and authority ~= call.authority then return {${ANSWER.otherAuthority}, authority} end
local marks = {}
for i = 1, call.marks do
  marks[i] = readMark(KEYS[i], floor)
  if isRefused(marks[i]) then return {${ANSWER.refused}, i, cjson.encode(marks[i])} end
end
-- A full Redis refuses only the first write of a script, so the writes that add data come before PERSIST.
if runs then storeRuns(call.run.field, runs) end
for i = 1, call.marks do raise(KEYS[i], marks[i]) end
if call.hasGuardKeys and call.authority and not authority then redis.call('HSET', guard, 'authority', call.authority) end
for i = 1, call.marks do
  if call.refreshMs and tonumber(redis.call('ZSCORE', uses, KEYS[i]) or 0) + call.refreshMs < tonumber(call.atMs) then
    redis.call('ZADD', uses, call.atMs, KEYS[i])
  elseif call.hasGuardKeys and not call.refreshMs then
    -- Otherwise another guard, with forgetAfter, would forget a mark that this one still uses.
    redis.call('ZREM', uses, KEYS[i])
  end
  -- A script that cleans up may have set an expiry on all keys.
  redis.call('PERSIST', KEYS[i])
end
if authority or floor then redis.call('PERSIST', guard) end
local answers, at = {${ANSWER.admitted}}, 2
while at <= #ARGV do
  local count = tonumber(ARGV[at])
  local command = {unpack(ARGV, at + 1, at + count)}
  local answer = call.keyPrefix and prefixKeys(command) or redis.pcall(unpack(command))
  if type(answer) == 'table' and answer.err then return {${ANSWER.commandFailed}, #answers, answer.err} end
  answers[#answers + 1] = answer
  at = at + count + 1
end
return answers
`);

/** Folds unused marks into the floor. KEYS: the guard's two keys. ARGV: the fields of `Sweep`, and the time. */
export const SWEEP: Script = script(`
local keys = redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', '(' .. ARGV[1], 'LIMIT', 0, ${SWEPT_MARKS_MAX})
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
`);
