-- Grants a slot and tokens of one path: both or neither.
--
-- KEYS  epoch, rate, slots, the slots that are set aside at the MX host
-- ARGV   1 remembered epoch
--        2 proposed epoch, which is also the worker's name
--        3 slot_ttl (us)
--        4 slot ('' requests only tokens). One that is set aside is taken back.
--        5 connection limit
--        6 interval between tokens (ns; 0 requests no tokens)
--        7 capacity of the bucket (tokens)
--        8 tokens wanted
--        9 minimum grant, so that an empty bucket does not cause one request per token
--       10 1 if the slot replaces one that this worker released recently. Such a slot is also
--          granted during recovery.
--       11 1 if this worker has no slot of the path. If all slots are in use, this creates a
--          preemption request: the worker with the most slots must release one. The next free slot
--          is kept for this worker while it keeps asking.
--       12 class of the mail
--       13 transactional tokens per bulk token, while both classes wait
--       14 the last user count that this worker received ('' if it is still recent)
--       15 the waiter within the worker
--       16 the tenants that compete for the tokens in this worker, separated by spaces
-- Reply  1 verdict: 0 granted, 1 rate limited, 2 connections in use, 3 the slot is granted and the
--          worker takes tokens from its local share, 4 all connections of the MX host are set aside
--        2 tokens granted
--        3 wait (us); with verdict 3, how long to use the local share
--        4 epoch
--        5 user count: the workers that use the path, including this one. Negative if this worker
--          is not confirmed yet. 0 if the count is unknown or was not requested.
--        6 with a grant while other workers wait: in how many workers each tenant of ARGV 16 waits
local id, recovering_until, local_until, users_are_complete = epoch(KEYS[1], ARGV[1], ARGV[2])
local slot, connections = ARGV[4], tonumber(ARGV[5])
local interval, capacity, wanted, min_grant =
  ARGV[6] / 1000, tonumber(ARGV[7]), tonumber(ARGV[8]), tonumber(ARGV[9])

local worker = ARGV[2]

-- Returns the members of a sorted set whose scores are expiries, and removes the expired ones. An expiry after `latest`
-- was written before the clock went back, and counts as expired.
local function unexpired(key, latest)
  local entries, members = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES'), {}
  for index = 1, #entries, 2 do
    local member, expiry = entries[index], tonumber(entries[index + 1])
    if expiry <= now or expiry > latest then
      redis.call('ZREM', key, member)
    else
      members[#members + 1] = member
    end
  end
  return members
end

-- Registers this worker as a user of the path, and returns the user count.
--
-- A worker is confirmed once every other user has reported at least the current count. It stays
-- confirmed while it asks again before its entry expires. So no confirmed worker underestimates the
-- number of confirmed workers.
--
-- <slots>|users has the users by expiry. <slots>|told has the count that each has reported.
local function register_user(known_users)
  local users, confirmed_key = KEYS[3] .. '|users', KEYS[3] .. '|told'
  local ttl = int(math.ceil(slot_ttl / 1000) + 1000)
  local is_user, count = {}, 0
  for _, user in ipairs(unexpired(users, now + slot_ttl + 1000000)) do
    is_user[user], count = true, count + 1
  end
  local is_new = redis.call('ZADD', users, int(now + slot_ttl), worker) == 1
  redis.call('PEXPIRE', users, ttl)
  if is_new then
    is_user[worker], count = true, count + 1
  end
  if not users_are_complete then
    return 0
  end
  local confirmations = 1
  local fields = redis.call('HGETALL', confirmed_key)
  for index = 1, #fields, 2 do
    local other, confirmed = fields[index], tonumber(fields[index + 1])
    if not is_user[other] then
      redis.call('HDEL', confirmed_key, other)
    elseif other ~= worker and confirmed >= count then
      confirmations = confirmations + 1
    end
  end
  redis.call('HSET', confirmed_key, worker, math.min(math.abs(known_users), count))
  redis.call('PEXPIRE', confirmed_key, ttl)
  local is_confirmed = confirmations == count or known_users > 0 and not is_new
  return is_confirmed and count or -count
end

local function answer(verdict, tokens, wait, workers_per_tenant)
  local users = ARGV[14] ~= '' and register_user(tonumber(ARGV[14])) or 0
  return {verdict, tokens, int(math.ceil(wait)), id, users, workers_per_tenant or {}}
end

local function refuse(reason, wait)
  return answer(reason, 0, math.max(wait, 1))
end

-- Counts the other slots that are set aside at the MX host. They count for no other MX host (ADR 65).
--
-- They are not preempted. Instead, one waiter that they keep out reserves the next that becomes free. For the other
-- waiters, this reservation counts as a slot.
local waiter, reservation_key, reserved_by = worker .. ':' .. ARGV[15], preemption_key(KEYS[4])
local function count_aside()
  redis.call('ZREMRANGEBYSCORE', KEYS[4], '-inf', int(now))
  reserved_by = redis.call('GET', reservation_key)
  local own = redis.call('ZSCORE', KEYS[4], slot) and 1 or 0
  local reserved = reserved_by and reserved_by ~= waiter and 1 or 0
  return redis.call('ZCARD', KEYS[4]) - own + reserved
end

local is_preemptor
if slot ~= '' then
  redis.call('ZREMRANGEBYSCORE', KEYS[3], '-inf', int(now))
  connections = math.min(connections, tonumber(redis.call('GET', KEYS[3] .. '|refused')) or connections)
  local aside, preemptor = count_aside(), redis.call('GET', preemption_key(KEYS[3]))
  is_preemptor = preemptor == slot_owner(slot)
  if is_preemptor and aside == 0 then
    redis.call('PEXPIRE', preemption_key(KEYS[3]), 3000)
  end
  local reserved = preemptor and not is_preemptor and 1 or 0
  if redis.call('ZCARD', KEYS[3]) + aside >= connections - reserved then
    if aside > 0 and (reserved_by or waiter) == waiter then
      redis.call('SET', reservation_key, waiter, 'PX', 3000)
    elseif aside == 0 and not preemptor and ARGV[11] == '1' then
      redis.call('SET', preemption_key(KEYS[3]), slot_owner(slot), 'PX', 3000)
    end
    if aside > 0 and aside >= connections then
      return refuse(4, slot_ttl)
    end
    -- Expiries beyond a whole slot_ttl were written before the clock went back.
    for _, member in ipairs(redis.call('ZRANGEBYSCORE', KEYS[3], int(now + slot_ttl + 1000000), '+inf')) do
      redis.call('ZADD', KEYS[3], int(now + slot_ttl), member)
    end
    local first = redis.call('ZRANGE', KEYS[3], 0, 0, 'WITHSCORES')
    return refuse(2, (first[2] or now + slot_ttl) - now)
  end
  if recovering_until > 0 and ARGV[10] ~= '1' then
    return refuse(2, recovering_until - now)
  end
end

-- Workers that were refused tokens join the wait queue of their class: <rate>|urgent or
-- <rate>|bulk. An entry expires shortly after the worker's retry time, to allow for network delay.
-- They are served by weighted start-time fair queuing, so that tenants get equal shares, whichever
-- workers have their mail. <queue>|finish has the virtual finish time of each worker's last grant,
-- and the virtual time under the name ''. <queue>|<worker> has the worker's tenants.
local class, ratio, tenants = ARGV[12], tonumber(ARGV[13]), ARGV[16]
local queues = {transactional = KEYS[2] .. '|urgent', bulk = KEYS[2] .. '|bulk'}
local finish_key = (queues[class] or '') .. '|finish'
local max_wait, grace, min_wait = math.max(60000000, 2 * interval), 200000, 10000
local queue_ttl = int((max_wait + grace) / 1000 + 1000)

-- Returns the other workers in a wait queue.
local function other_waiters(queue)
  local found = {}
  for _, other in ipairs(unexpired(queue, now + max_wait + grace)) do
    if other ~= worker then
      found[#found + 1] = other
    end
  end
  return found
end

-- Returns this worker's fraction of the tokens, and in how many workers each of its tenants waits.
-- A tenant's share is divided equally among those workers. No worker gets less than a quarter of an
-- equal share, because a new tenant's first message waits for its worker's next grant.
local function fair_share(waiting)
  local all, workers_of, distinct = {tenants}, {}, 0
  for _, other in ipairs(waiting) do
    all[#all + 1] = redis.call('GET', queues[class] .. '|' .. other) or ''
  end
  for tenant in string.gmatch(table.concat(all, ' '), '%S+') do
    distinct = distinct + (workers_of[tenant] and 0 or 1)
    workers_of[tenant] = (workers_of[tenant] or 0) + 1
  end
  local share, counts = 0, {}
  for tenant in string.gmatch(tenants, '%S+') do
    share = share + 1 / (workers_of[tenant] * distinct)
    counts[#counts + 1] = workers_of[tenant]
  end
  return math.max(share, 1 / (4 * #all)), counts
end

local function finish_of(member)
  return tonumber(redis.call('ZSCORE', finish_key, member)) or 0
end

-- Returns how many waiting workers are ahead of this worker, and when the last of their entries
-- expires.
local function count_ahead(waiting)
  if #waiting == 0 then
    return 0, now
  end
  local own_finish, count, last_expiry = finish_of(worker), 0, now
  for _, other in ipairs(waiting) do
    if finish_of(other) < own_finish then
      count = count + 1
      last_expiry = math.max(last_expiry, tonumber(redis.call('ZSCORE', queues[class], other)))
    end
  end
  return count, last_expiry
end

-- Bulk yields while another worker waits for transactional tokens. Each worker orders its own
-- waiters itself. <rate>|yielded counts the transactional tokens granted while bulk waits. Bulk
-- gets one token for every `ratio` of them.
local yielded_key = KEYS[2] .. '|yielded'

local granted, workers_per_tenant = 0, nil
local shared = interval > 0 and local_until == 0
if shared then
  -- Usually no worker waits, and one command shows that.
  local is_contended = redis.call('EXISTS', queues.transactional, queues.bulk, yielded_key) > 0
  local yielded_tokens = is_contended and tonumber(redis.call('GET', yielded_key))
  local yields = is_contended and class == 'bulk' and #other_waiters(queues.transactional) > 0
  local waiting = is_contended and other_waiters(queues[class]) or {}
  local ahead, last_expiry = count_ahead(waiting)
  local due = math.floor((yielded_tokens or 0) / ratio)
  local set_aside = 0
  if yields then
    wanted, min_grant = math.max(math.min(wanted, due), 1), 1
  elseif class == 'transactional' and due > 0 then
    set_aside = 1
  end

  -- GCRA: the key holds when the bucket will be full again. A missing key is a full bucket.
  local full = math.ceil(capacity * interval)
  local stored = tonumber(redis.call('GET', KEYS[2]))
  local full_at = stored or now
  -- Neither a lowered rate nor a clock that went back makes a debt larger than the whole bucket.
  full_at = math.max(now, math.min(full_at, now + full))
  local room = now + full - full_at
  granted = math.min(wanted, math.floor(room / interval) - set_aside)
  local wait
  if ahead > 0 then
    wait = math.max(math.min((min_grant * (ahead + 1) + set_aside) * interval - room, last_expiry - now), min_wait)
  elseif granted < min_grant then
    wait = (min_grant + set_aside) * interval - room
  elseif yields and due == 0 then
    wait = math.max(20000, math.min(interval, 500000))
  else
    full_at = full_at + math.ceil(granted * interval)
  end
  -- Store a corrected value after a refusal too, or the debt would never shrink.
  if full_at ~= stored then
    redis.call('SET', KEYS[2], int(full_at), 'PX', int(math.ceil((full_at - now) / 1000) + 1000))
  end
  if wait then
    redis.call('ZADD', queues[class], int(now + math.min(wait, max_wait) + grace), worker)
    redis.call('PEXPIRE', queues[class], queue_ttl)
    redis.call('SET', queues[class] .. '|' .. worker, tenants, 'PX', queue_ttl)
    if yields then
      -- The counter must live until the worker asks again.
      redis.call('SET', yielded_key, int(yielded_tokens or 0), 'PX', int(math.ceil(wait / 1000) + 1000))
    end
    return refuse(1, wait)
  end
  if is_contended then
    redis.call('ZREM', queues[class], worker)
  end
  if #waiting > 0 then
    local share
    share, workers_per_tenant = fair_share(waiting)
    local start = math.max(finish_of(worker), finish_of(''))
    redis.call('ZREMRANGEBYSCORE', finish_key, '-inf', start - 1)
    redis.call('ZADD', finish_key, start, '', start + granted / share, worker)
    redis.call('PEXPIRE', finish_key, queue_ttl)
  end
  if yields then
    redis.call('DECRBY', yielded_key, int(granted * ratio))
  elseif yielded_tokens and class == 'transactional' then
    redis.call('INCRBY', yielded_key, int(granted))
  elseif yielded_tokens then
    redis.call('DEL', yielded_key)
  end
end

if slot ~= '' then
  redis.call('ZADD', KEYS[3], int(now + slot_ttl), slot)
  redis.call('PEXPIRE', KEYS[3], int(math.ceil(slot_ttl / 1000) + 1000))
  redis.call('ZREM', KEYS[4], slot)
  if is_preemptor then
    redis.call('DEL', preemption_key(KEYS[3]))
  end
  if reserved_by == waiter then
    redis.call('DEL', reservation_key)
  end
end
if interval > 0 and not shared then
  -- Tokens from local shares are not counted, so the bucket starts empty afterwards.
  local full_at = local_until + math.ceil(capacity * interval)
  redis.call('SET', KEYS[2], int(full_at), 'PX', int(math.ceil((full_at - now) / 1000) + 1000))
  return answer(3, 0, local_until - now)
end
return answer(0, granted, 0, workers_per_tenant)
