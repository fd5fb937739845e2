#!lua flags=allow-oom
-- Refunds `count` unsent messages to both quotas. KEYS: as in spend.lua.
local count, per_second = tonumber(ARGV[1]), tonumber(ARGV[2])
local SECOND = 1000000

-- DECRBY would create an expired key again, without a TTL.
local function lower(key, amount)
  if key and redis.call('EXISTS', key) == 1 then
    redis.call('DECRBY', key, string.format('%.0f', amount))
  end
end

lower(KEYS[1], count)
if per_second > 0 then
  lower(KEYS[2], count * SECOND / per_second)
end
lower(KEYS[3], count)
