#!lua flags=allow-oom
-- Decides whether a tenant may send `count` more messages, and counts them if so.
--
-- KEYS  1 the count of the day
--       2 the time until which the quota per second is used up
--       3 only with an idempotency key: the count already charged for this message
-- Returns the verdict, the count of the day, the wait in microseconds, and what this call was charged.
local count, per_day, per_second = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local known, uncounted = tonumber(ARGV[4]), tonumber(ARGV[5])
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local SECOND = 1000000

local function int(number)
  return string.format('%.0f', number)
end

local function read(key)
  return key and tonumber(redis.call('GET', key)) or 0
end

-- After a wipe, the first caller restores the count.
local used = (tonumber(redis.call('GET', KEYS[1])) or known) + uncounted
local owed = math.max(count - math.max(read(KEYS[3]), 0), 0)
local verdict, wait = 0, 0

if owed > 0 and per_day > 0 and used + owed > per_day then
  verdict = 2
elseif owed > 0 and per_second > 0 then
  local cost = owed * SECOND / per_second
  -- If the clock went back, the key's TTL still limits the wait.
  local busy = math.max(read(KEYS[2]), now)
  wait = busy - now + math.min(cost, SECOND) - SECOND
  if wait > 0 then
    verdict = 1
  else
    wait = 0
    redis.call('SET', KEYS[2], int(busy + cost), 'PX', int(math.ceil((busy + cost - now) / 1000)))
  end
end
local charged = verdict == 0 and owed or 0
used = used + charged
if verdict == 0 and KEYS[3] then
  -- A call that pays nothing relies on another call's charge. One more than `count` tells take_back.lua to keep it.
  redis.call('SET', KEYS[3], int(charged > 0 and count or count + 1), 'EX', ARGV[7])
end
redis.call('SET', KEYS[1], int(used), 'EX', ARGV[6])
return { verdict, used, math.ceil(wait), charged }
