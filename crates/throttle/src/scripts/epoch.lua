#!lua flags=allow-oom
-- The epoch distinguishes a wiped Redis from an idle one. admit.lua and beat.lua start with this file.
--
-- The first worker that finds no epoch creates one. If a worker remembers a different epoch, Redis
-- was wiped. A new cluster has no such worker, so it starts at once.
--
-- After a wipe the cell recovers for one slot_ttl. Slots are only renewed or replaced, so that all
-- workers can register theirs first. Each worker uses its local share of the rates.
--
-- When a worker returns from an outage, all workers also use local shares for one slot_ttl. Some
-- may still be disconnected, and their shares plus the full rate would exceed the limit.
local slot_ttl = tonumber(ARGV[3])
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

local function int(number)
  return string.format('%.0f', number)
end

-- Returns the worker in a slot's name, <worker>:<number>.
local function slot_owner(slot)
  return string.match(slot, '^(.*):')
end

-- The key of a path's preemption request. It names a worker that has no slot and wants one.
local function preemption_key(slots)
  return slots .. '|wish'
end

-- Returns the epoch, the end of the recovery (or 0), the end of the use of local shares (or 0), and
-- whether all users of a path have had time to register. The last is false during those two
-- periods, and while the epoch is new, because Redis may have been wiped.
local function epoch(key, remembered, proposed)
  local id, born, wiped, local_until =
    unpack(redis.call('HMGET', key, 'id', 'born', 'wiped', 'apart'))
  if not id then
    id, born, wiped = proposed, int(now), remembered ~= '' and '1' or '0'
    redis.call('HSET', key, 'id', id, 'born', born, 'wiped', wiped)
    redis.call('PEXPIRE', key, 86400000)
  end
  local recovering_until = tonumber(born) + slot_ttl
  local_until = tonumber(local_until) or 0
  -- A clock that went back must not extend the recovery or the use of local shares.
  if local_until <= now or local_until > now + slot_ttl then
    local_until = 0
  end
  if now >= recovering_until or now < tonumber(born) then
    return id, 0, local_until, local_until == 0
  end
  if wiped == '0' and remembered ~= '' and remembered ~= id then
    wiped = '1'
    redis.call('HSET', key, 'wiped', wiped)
  end
  if wiped ~= '1' then
    return id, 0, local_until, false
  end
  return id, recovering_until, math.max(recovering_until, local_until), false
end
