#!lua
-- Sets each key if it still has the expected value. Returns 1 or 0 for each key: whether it was set.
-- ARGV has three entries for each key: the expected value ('' for none), the new value, and its TTL in milliseconds.
local is_set = {}
for index, key in ipairs(KEYS) do
  local expected, value, ttl_millis = unpack(ARGV, 3 * index - 2, 3 * index)
  is_set[index] = 0
  if (redis.call('GET', key) or '') == expected then
    redis.call('SET', key, value, 'PX', ttl_millis)
    is_set[index] = 1
  end
end
return is_set
