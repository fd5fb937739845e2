-- Acquires or renews a job's send lock. Returns 1 if the process has it and the job has not ended.
-- No `#!lua` line: a full Redis would refuse the whole script, and could not deny the lock.
local lock, completion_record = KEYS[1], KEYS[2]
local process, ttl_millis = ARGV[1], ARGV[2]

local owner = redis.call('GET', lock)
if (owner and owner ~= process) or redis.call('EXISTS', completion_record) == 1 then
  return 0
end
redis.call('SET', lock, process, 'PX', ttl_millis)
return 1
