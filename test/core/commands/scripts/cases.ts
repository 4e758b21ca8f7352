/** Scripts whose replies must equal those of Redis 7. Each line is one script, with KEYS `{s}a`, `{s}b` and ARGV `x`, `7`. */

const lines = (text: string) => text.trim().split('\n')

const conversions = String.raw`
return
return nil, 1
return {1, 2.9, -2.9, 'three', true, false, {ok = 'fine'}, {err = 'BAD thing'}, nil, 5}
return {KEYS, ARGV, #KEYS, type(ARGV[2])}
return {2^53, -2^53, 1e15 + 0.5, -0.5}
return {tostring(2^63), tostring(1e100), tostring(0.1), tostring(-0), tostring(1/0), tostring(1e15), 1e14 .. ''}
return {function() end, coroutine.create(function() end), cjson.null}
return '\0\255\r\n'
return {ok = 'a\r\nb'}
return {err = 'no code'}
return {err = 'WORD'}
return {err = 5, ok = 6}
return {double = 3.5}
return {double = 1/0}
return {big_number = '123456789012345678901234567890'}
return {verbatim_string = {format = 'txt', string = 'hi'}}
return {map = {a = 1}}
return {set = {a = true}}
redis.setresp(3) return {true, false}
return setmetatable({}, {__index = function() return 1 end})
return _G
return redis.status_reply('A B')
return {redis.error_reply('MY thing'), redis.error_reply('one'), redis.error_reply('-X y\r\n'), redis.error_reply(1)}
return {redis.sha1hex(''), redis.sha1hex('a\0b'), redis.sha1hex(12)}
return {redis.LOG_WARNING, redis.REPL_ALL, redis.replicate_commands(), _VERSION}
redis.log(redis.LOG_DEBUG, 'a') redis.set_repl(redis.REPL_ALL) return 1
`

const commands = `
return {redis.call('set', KEYS[1], 'v').ok, redis.call('GET', KEYS[1]), redis.call('get', KEYS[2]) == false}
redis.call('mset', KEYS[1], 2^53, KEYS[2], 1798272000000 * 4096 + 1) return redis.call('mget', KEYS[1], KEYS[2], '{s}c')
redis.call('rpush', KEYS[1], 1.5, -3, 1/0) return redis.call('lrange', KEYS[1], 0, -1)
return {redis.call('incrby', KEYS[1], ARGV[2]), redis.call('type', KEYS[1]), redis.call('ping'), redis.call('echo', 'e')}
redis.call('zadd', KEYS[1], 1.5, 'a', 2, 'b') return {redis.call('zscore', KEYS[1], 'a'), redis.call('zrange', KEYS[1], 0, -1, 'withscores')}
redis.setresp(3) redis.call('zadd', KEYS[1], 1.5, 'a') return {redis.call('zscore', KEYS[1], 'a').double * 2, redis.call('zrange', KEYS[1], 0, -1, 'withscores')}
redis.setresp(3) redis.call('hset', KEYS[1], 'f', 'v') return {redis.call('hgetall', KEYS[1]).map.f, redis.call('get', KEYS[2]) == nil}
redis.setresp(3) redis.call('sadd', KEYS[1], 'm') return redis.call('smembers', KEYS[1]).set.m == true
redis.call('set', KEYS[1], 'v', 'ex', 100) return {redis.call('ttl', KEYS[1]), redis.call('set', KEYS[1], 'w', 'nx')}
return {redis.call('lpop', KEYS[1], 2) == false, #redis.call('time'), redis.call('select', 0), redis.call('publish', 'c', 'm')}
redis.call('sadd', KEYS[1], 'a') return {redis.call('sscan', KEYS[1], 0), redis.call('keys', '*'), redis.call('dbsize')}
redis.call('set', KEYS[1], 'v') redis.call('flushall') return redis.call('exists', KEYS[1])
redis.call('set', KEYS[1], 'v') return redis.call('lpush', KEYS[1], 'x')
redis.call('set', KEYS[1], 'v') return redis.pcall('incr', KEYS[1])
redis.call('set', KEYS[1], 'v') return {pcall(redis.call, 'incr', KEYS[1])}
return {xpcall(function() redis.call('nothing') end, function(e) return e.err end)}
return redis.call('get')
return redis.call()
return redis.call('get', {})
return redis.pcall('get', true)
return redis.call('multi')
return redis.call('eval', 'return 1', 0)
return redis.call('blpop', KEYS[1], 0)
return redis.call('select', 99)
return redis.call('set', KEYS[1], 'v', 'bogus')
return {redis.acl_check_cmd('get', 'k'), pcall(redis.acl_check_cmd, 'nothing')}
`

const errors = `
return 1 +
error('plain')
error('no position', 0)
error({err = 'MINE custom'})
error()
error(12)
local t = nil return t.x
return nothing
x = 1
function f() end
redis.call = nil
string.extra = 1
setmetatable(_G, {})
rawset(_G, 'x', 1)
getmetatable(_G).__index = nil
return {pcall(function() return os end)}
return io
return require
return print
return dofile
return debug
return loadstring(string.dump(function() return 1 end))()
return redis.sha1hex()
return redis.setresp(4)
return redis.log(9, 'x')
return redis.log('x')
return redis.set_repl(8)
return ('x'):rep('y')
local function f() return 1 + f() end return f()
return {pcall(error, {code = 1})}
return {unpack({}, 0, 2^31 - 1)}
`

const standard = `
return string.format('%d %i %5d|%-5d|%05d %x %X %o %u', 1798272000000, -1798272000000, 42, -42, -42, 2^40, -1, 2^33, 2^32)
return string.format('%s %+d % d %#x %#o %20.15d %020d %%d %q %5.2f %c', 2^40, 2^40, 2^40, 2^40, 2^40, -2^40, -2^40, 'a"', 2^40, 65)
return string.format('%d %.0f %g %e', '9007199254740992', 2^60, 1e20, 1.5)
return string.format('%d %d', 2^40)
return string.format('%y', 2^40)
return {tostring(tonumber('ffffffffff', 16)), tonumber('0x1f', 16), tonumber(' 11 ', 2), tonumber('z', 36), tonumber('9', 8) == nil, tonumber('1e2'), tonumber('0x10')}
return {tostring(tonumber('0xffffffffff')), tonumber('', 16) == nil, pcall(tonumber, '1', 99)}
return {('hello'):sub(2, 2^40), ('hello'):sub(-2^40), ('hello'):byte(5, 2^40)}
return {('a,b'):gsub(',', ';'), ('k=v'):match('(%w+)=(%w+)')}
local t = {3, 1, 2} table.sort(t, function(a, b) return a > b end) return {table.concat(t, '-'), table.getn(t), select('#', unpack(t))}
math.randomseed(42) return {math.random(100), math.random(5, 10), tostring(math.random()), pcall(math.random, 0)}
return {math.floor(2^40 + 0.5), math.fmod(2^40, 7), 2^40 % 7, tostring(math.sqrt(2)), tostring(math.huge)}
local f = coroutine.wrap(function(a) local b = coroutine.yield(redis.call('incr', a)) return cjson.encode({b}) end) return {f(KEYS[1]), f('b')}
return {loadstring('return ARGV[1]')(), select(2, loadstring('x ='))}
local parts = {'return ', '4', '2'} return load(function() return table.remove(parts, 1) end)()
local n = 0 for name in pairs(bit) do n = n + 1 end return {n, rawget(_G, 'nothing') == nil, type(rawget(_G, 'redis'))}
local t = {} for _, k in ipairs({'one', 'two', 'three', 'four', 'five', 'a longer key than the others'}) do t[k] = 1 end return cjson.encode(t)
return {bit.tobit(2^32 + 5), bit.band(0xff, 0x1f, 7), bit.bor(1, 2), bit.bxor(5, 1), bit.bnot(0), bit.lshift(1, 31), bit.rshift(-1, 28), bit.arshift(-256, 4), bit.tobit(1.5), bit.tobit(2.5), bit.tobit('3')}
return {bit.rol(0x12345678, 12), bit.ror(0x12345678, 12), bit.rol(5, 0), bit.bswap(0x12345678), bit.tohex(255), bit.tohex(-1, -4), bit.tohex(1, 0), bit.tohex(1, 99), pcall(bit.band, 'x')}
`

const json = String.raw`
return cjson.encode({1, 2.5, 'a/b"\\\n\1\127\255', true, cjson.null, {}, {a = {}}})
return cjson.encode({1798272000000, 2^53, 1e100, 0.1, 1/3, -0.00001234, 179827200000005, 179827200000015, 1e14, -0})
return {cjson.encode({[1] = 1, [3] = 3}), cjson.encode({[1.5] = 1}), cjson.encode({[0] = 1}), cjson.encode(nil), cjson.encode('s')}
return cjson.encode({[1] = 1, [100] = 2})
return cjson.encode({[true] = 1})
return cjson.encode(0/0)
return cjson.encode(type)
return cjson.encode()
local t = {} t[1] = t return cjson.encode(t)
local j = cjson.new() j.encode_sparse_array(true) j.encode_number_precision(3) return {j.encode({[100] = 1/3}), cjson.encode(1/3), j.encode_sparse_array()}
local j = cjson.new() return {j.encode_invalid_numbers('null'), j.encode({1/0}), j.encode_invalid_numbers(true), j.encode({-1/0, 0/0}), pcall(j.encode_max_depth, 0)}
local j = cjson.new() j.decode_invalid_numbers(false) j.decode_max_depth(1) return {select(2, pcall(j.decode, '0x1')), select(2, pcall(j.decode, 'inf')), select(2, pcall(j.decode, '[[]]'))}
local t = cjson.decode(' {"a": [1, -2.5e1, null, false], "b": "\\u00e9\\ud83d\\ude00\\n\\u0000"} ') return {t.a[2], t.a[3] == cjson.null, #t.a, t.b}
return {cjson.decode('0x1f'), cjson.decode('+1'), cjson.decode('007'), tostring(cjson.decode('-Infinity')), tostring(cjson.decode('1e400')), cjson.decode('1.')}
return cjson.decode('')
return cjson.decode('{"a" 1}')
return cjson.decode('[1,]')
return cjson.decode('[1 2]')
return cjson.decode('{1:2}')
return cjson.decode('"abc')
return cjson.decode('"\\x"')
return cjson.decode('"\\ud800"')
return cjson.decode('nul')
return cjson.decode('-')
return cjson.decode('1 1')
return cjson.decode('\0a')
return cjson.decode(('['):rep(1001))
return #cjson.encode(cjson.decode(('['):rep(1000) .. '1' .. (']'):rep(1000)))
`

const binary = String.raw`
return cmsgpack.pack(0, 127, 128, 255, 256, 65535, 65536, 2^32 - 1, 2^32, 2^53, -1, -32, -33, -128, -129, -32768, -32769, -2^31, -2^31 - 1, -2^63, 2^63, 1.5, 0.1, 1/0)
return cmsgpack.pack(nil, true, false, '', ('x'):rep(31), ('x'):rep(32), ('x'):rep(256), {}, {1, {2}}, {a = 1}, {[2] = 1}, type)
local t = {} for i = 1, 70000 do t[i] = i end local p = cmsgpack.pack(t) return {redis.sha1hex(p), #cmsgpack.unpack(p)}
local t = {} t.x = t return cmsgpack.pack(t)
return cjson.encode({cmsgpack.unpack(cmsgpack.pack(1798272000000, -1798272000000, -129, -40000, 0.1, 1.5, {a = {true}}, ('y'):rep(40)))})
return {cmsgpack.unpack_one('\1\2\3', 1)}
return {cmsgpack.unpack_limit('\1\2\3', 2, 1)}
return cmsgpack.unpack('\146\1')
return cmsgpack.unpack('\196\1a')
return cmsgpack.unpack_one('\1', 5)
return cmsgpack.pack()
return struct.pack('>bBhHi3I4lLT', -1, 255, -2, 65535, -3, 2^32 - 1, -2^40, 2^63, 5)
return struct.pack('<!4bifdx c3c0s', 1, 2, 1.5, 0.1, 'abcd', 'xyz', 'end')
return cjson.encode({struct.unpack('>I8i2Bc0sfd', struct.pack('>I8i2Bc0sfd', 1798272000000, -5, 2, 'ab', 'text', 1.5, 0.1))})
return {struct.size('!bd'), struct.size('i16c10'), struct.unpack('B', 'abc', 3)}
return struct.pack('i')
return struct.pack('c5', 'a')
return struct.pack('i33', 1)
return struct.pack('!3')
return struct.pack('z')
return struct.unpack('i', 'ab')
return struct.unpack('s', 'ab')
return struct.unpack('c0', 'ab')
return struct.size('s')
`

const keysAndArguments = ['2', '{s}a', '{s}b', 'x', '7']

/** Calls in order. The data is flushed before each. */
export const scriptCases: readonly (readonly string[])[] = [
  ...[conversions, commands, errors, standard, json, binary]
    .flatMap(lines)
    .map(script => ['EVAL', script, ...keysAndArguments]),
  ['EVAL', 'return 1', '-1'],
  ['EVAL', 'return 1', '2', 'a'],
  ['EVAL', 'return 1', 'x'],
  ['EVAL', 'return 1'],
  ['EVAL', 'return {KEYS[1], ARGV[1]}', '1', '', '\0\xff'],
  ['EVAL', '\n\nlocal function f()\n  error("deep")\nend\nf()', '0'],
  ['EVAL', '\x1bLua', '0'],
  ['EVAL', "#!lua flags=no-writes\nreturn redis.call('set', 'k', 1)", '0'],
  ['EVAL', '#!lua flags=allow-oom,allow-stale\nreturn 1', '0'],
  ['EVAL', '#!python\nreturn 1', '0'],
  ['EVAL', '#!lua name=x\nreturn 1', '0'],
  ['EVAL', '#!lua flags=odd\nreturn 1', '0'],
  ['EVAL', '#!lua', '0'],
  ['EVAL_RO', "return redis.call('get', KEYS[1])", '1', 'k'],
  ['EVAL_RO', "return redis.call('del', KEYS[1])", '1', 'k'],
  ['SCRIPT', 'LOAD', 'return 7'],
  ['SCRIPT', 'LOAD', 'return return'],
  ['EVALSHA', '59B6AB2FBE0EE4B25733DE0F62E6CDA4899EF8E9', '0'],
  ['EVALSHA_RO', '59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9', '0'],
  ['SCRIPT', 'EXISTS', '59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9', 'other'],
  ['SCRIPT', 'FLUSH', 'NOW'],
  ['SCRIPT', 'FLUSH', 'ASYNC'],
  ['EVALSHA', '59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9', '0'],
  ['EVALSHA', 'short', '0'],
  ['SCRIPT', 'KILL'],
  ['SCRIPT', 'LOAD'],
  ['SCRIPT', 'nothing'],
]
