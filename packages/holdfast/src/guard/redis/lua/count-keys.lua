-- The number of keys in the command ARGV, or 0 if a script cannot ask for them.
return {#redis.pcall('COMMAND', 'GETKEYS', unpack(ARGV))}
