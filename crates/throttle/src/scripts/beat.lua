-- One heartbeat: renews a worker's registration and its slots.
--
-- Adds missing slots, so that a wiped Redis learns them again.
--
-- KEYS  epoch, workers, then the slots key of each slot
-- ARGV   1 remembered epoch
--        2 proposed epoch
--        3 slot_ttl (us)
--        4 worker
--        5 1 if the worker returns from an outage, else 0
--        6 and later: the slots
-- Reply  1 number of live workers
--        2 epoch
--        3 state: 0 stable, 1 workers use local shares of the rates, 2 recovery after a wipe
--        4 for each slot, 1 if this worker must release one slot of that path: it has the most
--          slots, and another worker has made a preemption request
local id, recovering_until, local_until = epoch(KEYS[1], ARGV[1], ARGV[2])
if ARGV[5] == '1' then
  local_until = now + slot_ttl
  redis.call('HSET', KEYS[1], 'apart', int(local_until))
end
redis.call('PEXPIRE', KEYS[1], 86400000)

local expiry = int(now + slot_ttl)
local ttl = int(math.ceil(slot_ttl / 1000) + 1000)
redis.call('ZREMRANGEBYSCORE', KEYS[2], '-inf', int(now))
redis.call('ZADD', KEYS[2], expiry, ARGV[4])
redis.call('PEXPIRE', KEYS[2], ttl)
for index = 3, #KEYS do
  redis.call('ZADD', KEYS[index], expiry, ARGV[index + 3])
  if KEYS[index] ~= KEYS[index + 1] then
    redis.call('PEXPIRE', KEYS[index], ttl)
  end
end

-- The worker that has the most slots of a path.
local function largest_owner(slots)
  local counts, largest = {}, nil
  for _, member in ipairs(redis.call('ZRANGEBYSCORE', slots, int(now), '+inf')) do
    local worker = slot_owner(member)
    counts[worker] = (counts[worker] or 0) + 1
    if not largest or counts[worker] > counts[largest] then
      largest = worker
    end
  end
  return largest
end

local wanted = {}
for index = 3, #KEYS do
  local slot = index - 2
  if KEYS[index] == KEYS[index - 1] then
    wanted[slot] = wanted[slot - 1]
  else
    local preemptor = redis.call('GET', preemption_key(KEYS[index]))
    local is_wanted = preemptor and preemptor ~= ARGV[4] and largest_owner(KEYS[index]) == ARGV[4]
    wanted[slot] = is_wanted and 1 or 0
  end
end
return {redis.call('ZCARD', KEYS[2]), id, recovering_until > 0 and 2 or local_until > 0 and 1 or 0, wanted}
