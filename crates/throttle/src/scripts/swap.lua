#!lua flags=allow-oom
-- Stores a new version of what workers have learned and counted about a scope, unless another worker was faster.
--
-- KEYS  state
-- ARGV   1 the new version
--        2 the new state ('' only reads)
-- Reply  the stored version and state, if that version is not below the new one. Otherwise nothing.
local stored = redis.call('HMGET', KEYS[1], 'version', 'state')
if stored[1] and tonumber(stored[1]) >= tonumber(ARGV[1]) then
  return stored
end
if ARGV[2] ~= '' then
  redis.call('HSET', KEYS[1], 'version', ARGV[1], 'state', ARGV[2])
  redis.call('EXPIRE', KEYS[1], 25 * 3600)
end
return false
