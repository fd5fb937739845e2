#!lua flags=allow-oom
-- Releases a job's send lock, unless another process has it by now.
local lock, process = KEYS[1], ARGV[1]

if redis.call('GET', lock) == process then
  redis.call('DEL', lock)
end
