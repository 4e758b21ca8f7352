/**
 * Models one key under GET, SET, APPEND, INCRBY, DEL and compare-and-set, as in Redis and Roundhouse. `put` is an alias
 * of `set`. Integers are int64 values stored as text. A call that returned an error had no effect and must be recorded
 * as failed.
 */
import type { FunctionSpec, Model, State } from './model.ts'
import type { Value } from './operation.ts'

export const read = (usage: string): FunctionSpec => ({
  usage,
  argsMin: 0,
  argsMax: 0,
  step: (state, _args, result) => (result === undefined || result === state ? state : undefined),
  effect: () => 'reads',
  distinguishes: (_args, result) => (result === undefined ? [] : [result]),
  needs: (_args, result) => result,
})

export const write = (usage: string): FunctionSpec => ({
  usage,
  argsMin: 1,
  argsMax: 1,
  step: (_state, args) => args[0]!,
  effect: () => 'overwrites',
  distinguishes: () => [],
})

/** Returns whether the value was EXPECTED. A result of "false" is also an observation: the value was different. */
export const compareAndSet: FunctionSpec = {
  usage: 'cas EXPECTED NEW → true | false',
  argsMin: 2,
  argsMax: 2,
  validate: (_args, result) =>
    result === undefined || result === 'true' || result === 'false' ? null : 'cas must return true or false',
  step(state, args, result) {
    const isEqual = state === args[0]
    if (result !== undefined && (result === 'true') !== isEqual) return undefined
    return isEqual ? args[1]! : state
  },
  effect: (args, result) => (result === 'false' || args[0] === args[1] ? 'reads' : 'changes'),
  distinguishes: args => [args[0]!],
  needs: (args, result) => (result === 'true' ? args[0] : undefined),
  leadsTo: args => args[1],
}

const int64Min = -(2n ** 63n)
const int64Max = 2n ** 63n - 1n

/** Returns null unless `text` is an int64 in Redis's format, without a plus sign or leading zeros. */
function int64Of(text: string): bigint | null {
  if (!/^(0|-?[1-9]\d{0,18})$/.test(text)) return null
  const value = BigInt(text)
  return value >= int64Min && value <= int64Max ? value : null
}

function increment(absent: Value, sign: 1n | -1n, name: string): FunctionSpec {
  return {
    usage: `${name} [BY] → INTEGER`,
    argsMin: 0,
    argsMax: 1,
    validate(args, result) {
      if (args.length === 1 && (args[0] === null || int64Of(args[0]!) === null))
        return `${name}'s BY must be an integer`
      if (result !== undefined && (result === null || int64Of(result) === null))
        return `${name} must return an integer`
      return null
    },
    step(state, args, result) {
      const old = state === absent ? 0n : int64Of(String(state))
      const next = old === null ? null : old + sign * BigInt(args[0] ?? '1')
      // A non-integer or an overflow is an error. It leaves the value unchanged and cannot explain a numeric result.
      if (next === null || next < int64Min || next > int64Max) return result === undefined ? state : undefined
      const text = next.toString()
      return result === undefined || result === text ? text : undefined
    },
    effect: () => 'changes',
    // Only one previous value can produce this result.
    distinguishes(args, result) {
      if (result === undefined || result === null) return null
      const before = BigInt(result) - sign * BigInt(args[0] ?? '1')
      return before === 0n ? ['0', absent] : [before.toString()]
    },
    leadsTo: (_args, result) => result,
  }
}

/** `absent` is the result of reading a missing key: null, or `''` for stores that treat missing and empty alike. */
export function kvModel(absent: Value): Model {
  const isAbsent = (state: State) => state === absent
  const append: FunctionSpec = {
    usage: 'append VALUE (→ LENGTH, ignored)',
    argsMin: 1,
    argsMax: 1,
    validate: args => (args[0] === null ? "append's VALUE must be a string" : null),
    step: (state, args) => (state ?? '') + args[0]!,
    effect: () => 'changes',
  }
  const remove: FunctionSpec = {
    usage: 'del → 0 | 1, or nothing',
    argsMin: 0,
    argsMax: 0,
    validate: (_args, result) =>
      result === undefined || result === '0' || result === '1' ? null : 'del must return 0 or 1',
    step: (state, _args, result) =>
      result === undefined || (result === '0') === isAbsent(state) ? absent : undefined,
    effect: (_args, result) => (result === undefined ? 'overwrites' : result === '0' ? 'reads' : 'changes'),
    distinguishes: () => [absent],
    leadsTo: () => absent,
  }
  return {
    name: 'kv',
    initial: absent,
    functions: new Map([
      ['get', read('get → VALUE or nil')],
      ['set', write('set VALUE')],
      ['put', write('put VALUE')],
      ['append', append],
      ['incr', increment(absent, 1n, 'incr')],
      ['decr', increment(absent, -1n, 'decr')],
      ['cas', compareAndSet],
      ['del', remove],
    ]),
  }
}
