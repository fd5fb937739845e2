#!lua flags=allow-oom
-- Refunds `refund` unsent messages, of a call with `count` messages, to both quotas. KEYS: as in spend.lua.
local refund, count, per_second = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local SECOND = 1000000

-- A concurrent call with the same idempotency key relies on the charge, or Redis has lost it.
if KEYS[3] and tonumber(redis.call('GET', KEYS[3])) ~= count then
  return
end

-- Never below zero, and never a key that has expired: DECRBY would create it again, without a TTL.
local function lower(key, amount)
  local value = key and tonumber(redis.call('GET', key))
  if value and value > 0 then
    redis.call('DECRBY', key, string.format('%.0f', math.min(amount, value)))
  end
end

lower(KEYS[1], refund)
if per_second > 0 then
  lower(KEYS[2], refund * SECOND / per_second)
end
lower(KEYS[3], refund)
