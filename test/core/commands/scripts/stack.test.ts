/** Every replica must finish every script that stays within the limits, whatever its processor and Node.js version. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { isError } from '../../../../src/base/errors.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Budget, compile, runScript, scriptStepsMax } from '../../../../src/core/commands/scripts/engine.ts'
import type { ScriptHost } from '../../../../src/core/commands/scripts/redis-library.ts'

const host = { seed: () => 1 } as ScriptHost

/** Returns the script's integer reply or error code, and the steps that it took. */
function run(source: string): { readonly result: unknown; readonly steps: number } {
  const program = compile({ sha: '', digest: source, body: () => fromUtf8(source) }, new Budget())
  const budget = new Budget()
  let result: unknown
  try {
    const reply = runScript(program, { keys: [], args: [] }, host, budget)
    result = reply.kind === 'integer' ? reply.value : reply
  } catch (error) {
    if (!isError(error)) throw error
    result = error.code
  }
  return { result, steps: scriptStepsMax - budget.steps }
}

/** Calls `work` with only that much of the stack left. Each frame holds 1,024 arguments of 8 bytes. */
function withStack<Result>(kibibytes: number, work: () => Result): Result {
  const padding = new Array<number>(1024).fill(0)
  let deepest = 0
  const descend = (depth: number, until: number, ..._: number[]): Result => {
    deepest = depth
    return depth === until ? work() : descend(depth + 1, until, ...padding)
  }
  assert.throws(() => descend(0, -1), RangeError)
  return descend(0, deepest - Math.floor(kibibytes / 8))
}

/** Each way in which Lua code can call `nest(depth - 1)` through a C function. */
const nestings = {
  pcall: 'return select(2, pcall(nest, depth - 1))',
  load: 'local result load(function() result = nest(depth - 1) end) return result',
  xpcall: 'return select(2, xpcall(function() return nest(depth - 1) end, tostring))',
  coroutines: 'return (coroutine.wrap(nest)(depth - 1))',
  sort: 'local result table.sort({1, 2}, function() result = result or nest(depth - 1) end) return result',
  metamethods: 'return setmetatable({}, {__index = function() return nest(depth - 1) end}).x',
}

const leaves: readonly (readonly [code: string, result: unknown])[] = [
  ["#cjson.encode(cjson.decode(('['):rep(1000) .. '1.5' .. (']'):rep(1000)))", 2_003],
  [`#cjson.encode(cjson.decode(('{"a":'):rep(1000) .. '1' .. ('}'):rep(1000)))`, 6_001],
  ["#cmsgpack.unpack(('\\145'):rep(1000) .. '\\1')", 1],
  ["('a'):rep(1e4):find(('a?'):rep(1e4))", 'SCRIPT_LIMIT'],
]

const nested = (step: string, leaf: string) =>
  `local function nest(depth) if depth > 0 then ${step} end return ${leaf} end`

describe('a script with 700 KiB of stack', () => {
  for (const [name, step] of Object.entries(nestings))
    it(`reaches the limits of its libraries below 198 levels of ${name}`, () => {
      for (const [leaf, result] of leaves)
        assert.equal(withStack(700, () => run(`${nested(step, leaf)} return nest(198)`)).result, result)
    })

  it('reaches them in an error handler, which may nest deeper than other code', () => {
    for (const [leaf, result] of leaves) {
      const script = `${nested(nestings.pcall, leaf)}
        local result
        local function endless() return (xpcall(endless, function() result = result or nest(20) end)) end
        endless()
        return result`
      assert.equal(withStack(700, () => run(script)).result, result)
    }
  })
})

describe('a script with too little stack', () => {
  it('is a fatal error that names the remedy, because other replicas may have finished it', () => {
    const script = `${nested(nestings.pcall, '1')} return nest(198)`
    assert.throws(() => withStack(100, () => run(script)), /start it with --stack-size=2000/)
  })
})

describe('nested tables', () => {
  it('cost as many steps as in the release that introduced feature level 4', () => {
    const script = `local value = cjson.decode('{"a":[1,[],{},[[2,"x"],{"b":null}]],"c":{"d":{"e":true},"f":1.5}}')
      pcall(cjson.decode, '[[1,{"a" 2}]]')
      pcall(cjson.encode, {{1, {pcall}}})
      pcall(cmsgpack.unpack, '\\146\\129\\1')
      return #cjson.encode(cmsgpack.unpack(cmsgpack.pack(value)))`
    assert.deepEqual(run(script), { result: 57, steps: 37_665 })
  })
})
