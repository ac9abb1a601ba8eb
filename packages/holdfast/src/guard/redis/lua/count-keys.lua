-- Returns how many keys the command in ARGV has, or 0 if scripts can't call COMMAND GETKEYS.
return {#redis.pcall('COMMAND', 'GETKEYS', unpack(ARGV))}
