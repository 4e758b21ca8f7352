/**
 * Histories for tests, either written explicitly or observed by the clients of a truly atomic object. This file also
 * has the oracle for the checker: a search over all orders that shares only the models with it.
 */
import fc from 'fast-check'
import type { Model, State } from '../../src/tools/bench/linearizability/model.ts'
import type { Operation, Value } from '../../src/tools/bench/linearizability/operation.ts'

/** `[process, f, args, result, calledAt, returnedAt]`. A null `returnedAt` means that the outcome is unknown. */
export type Row = [
  process: string,
  f: string,
  args: Value[],
  result: Value | undefined,
  from: number,
  to: number | null,
]

export function operationsOf(rows: readonly Row[], key = ''): Operation[] {
  return rows.map(([process, f, args, result, calledAt, to]) => ({
    process,
    f,
    key,
    args,
    result,
    calledAt,
    returnedAt: to ?? Number.POSITIVE_INFINITY,
    calledMs: null,
    returnedMs: null,
  }))
}

/** Tries every order of every subset that includes all completed operations. Feasible only for a few operations. */
export function isOrderable(operations: readonly Operation[], model: Model): boolean {
  const hasResponded = (each: Operation) => each.returnedAt !== Number.POSITIVE_INFINITY
  const go = (state: State, left: readonly Operation[]): boolean => {
    if (!left.some(hasResponded)) return true
    return left.some(next => {
      // An operation that returned before this one was called must not be ordered after it.
      if (left.some(other => other.returnedAt < next.calledAt)) return false
      const after = model.functions.get(next.f)!.step(state, next.args, next.result)
      return (
        after !== undefined &&
        go(
          after,
          left.filter(each => each !== next),
        )
      )
    })
  }
  return go(model.initial, operations)
}

export interface Invocation {
  readonly f: string
  readonly args: readonly Value[]
}

/** Arbitrary operations, linearizable or not, whose events have distinct positions. */
export function anyOperations(
  call: fc.Arbitrary<Invocation & { result: Value | undefined }>,
  max: number,
): fc.Arbitrary<Operation[]> {
  const one = fc.record({
    call,
    from: fc.nat(1000),
    length: fc.integer({ min: 1, max: 500 }),
    isKnown: fc.boolean(),
    sure: fc.nat(3),
  })
  return fc.array(one, { minLength: 1, maxLength: max }).map(drafts => {
    const positions = drafts.flatMap(({ from, length }, index) => [
      { at: from + index / 100, index, isCall: true },
      { at: from + length + index / 100, index, isCall: false },
    ])
    positions.sort((a, b) => a.at - b.at)
    return drafts.map(({ call: { f, args, result }, sure, isKnown }, index) => {
      const isUnknown = sure === 0 && !isKnown
      return {
        process: `p${index}`,
        f,
        key: '',
        args,
        result: isUnknown ? undefined : result,
        calledAt: positions.findIndex(each => each.index === index && each.isCall),
        returnedAt: isUnknown
          ? Number.POSITIVE_INFINITY
          : positions.findIndex(each => each.index === index && !each.isCall),
        calledMs: null,
        returnedMs: null,
      }
    })
  })
}

/**
 * What clients observe of an atomic object. In each step, one process makes a call, has it take effect, or gets (or
 * loses) the response. A call that is lost before its effect never happened, and one that is lost after it did.
 */
export function atomicOperations(
  model: Model,
  request: fc.Arbitrary<Invocation>,
  max: number,
): fc.Arbitrary<Operation[]> {
  const step = fc.record({ process: fc.nat(3), request, isLost: fc.integer({ min: 0, max: 9 }) })
  return fc.array(step, { maxLength: max }).map(steps => {
    let state = model.initial
    const operations: (Operation & { result: Value | undefined; returnedAt: number })[] = []
    const open = new Map<
      number,
      { operation: (typeof operations)[number]; response: Value | undefined | null; isDone: boolean }
    >()
    steps.forEach(({ process, request: { f, args }, isLost }, at) => {
      const call = open.get(process)
      if (call === undefined) {
        const operation = operationsOf([[`p${process}`, f, [...args], undefined, at, null]])[0]!
        operations.push(operation as (typeof operations)[number])
        open.set(process, { operation: operations.at(-1)!, response: undefined, isDone: false })
        return
      }
      if (isLost === 0) {
        open.delete(process)
        return
      }
      if (call.isDone) {
        call.operation.result = call.response as Value | undefined
        call.operation.returnedAt = at
        open.delete(process)
        return
      }
      const before = state
      state = model.functions.get(call.operation.f)!.step(state, call.operation.args, undefined)!
      call.response = responseOf(call.operation, before, state)
      call.isDone = true
    })
    return operations
  })
}

function responseOf({ f, args }: Operation, before: State, after: State): Value | undefined {
  const text = (state: State) => (state === null ? null : String(state))
  if (f === 'read' || f === 'get') return text(before)
  if (f === 'cas') return String(before === args[0])
  if (f === 'incr') return text(after)
  if (f === 'del') return before === null ? '0' : '1'
  return undefined
}

const small = fc.nat(2).map(String)

export const registerRequest: fc.Arbitrary<Invocation> = fc.oneof(
  fc.constant({ f: 'read', args: [] }),
  small.map(value => ({ f: 'write', args: [value] })),
  fc.tuple(small, small).map(args => ({ f: 'cas', args })),
)

export const registerCall: fc.Arbitrary<Invocation & { result: Value | undefined }> = fc.oneof(
  fc.option(small).map(result => ({ f: 'read', args: [], result })),
  small.map(value => ({ f: 'write', args: [value], result: undefined })),
  fc
    .tuple(small, small, fc.constantFrom('true', 'false', undefined))
    .map(([from, to, result]) => ({ f: 'cas', args: [from, to], result })),
)

/**
 * Counters and strings use separate keys, because incrementing a string is an error, which a history cannot express.
 */
export const kvRequest: fc.Arbitrary<Invocation> = fc.oneof(
  fc.constant({ f: 'get', args: [] }),
  fc.constant({ f: 'incr', args: [] }),
  fc.constant({ f: 'del', args: [] }),
  small.map(value => ({ f: 'set', args: [value] })),
  fc.tuple(fc.option(small), small).map(args => ({ f: 'cas', args })),
)

export const kvCall: fc.Arbitrary<Invocation & { result: Value | undefined }> = fc.oneof(
  fc.option(small).map(result => ({ f: 'get', args: [], result })),
  fc.constantFrom('1', '2', '3').map(result => ({ f: 'incr', args: [], result })),
  fc.constantFrom('0', '1', undefined).map(result => ({ f: 'del', args: [], result })),
  small.map(value => ({ f: 'set', args: [value], result: undefined })),
  fc
    .tuple(fc.option(small), small, fc.constantFrom('true', 'false', undefined))
    .map(([from, to, result]) => ({ f: 'cas', args: [from, to], result })),
)

const letter = fc.constantFrom('a', 'b')

export const appendCall: fc.Arbitrary<Invocation & { result: Value | undefined }> = fc.oneof(
  fc
    .array(letter, { maxLength: 3 })
    .map(letters => ({ f: 'get', args: [], result: letters.join('') || null })),
  letter.map(value => ({ f: 'append', args: [value], result: undefined })),
  letter.map(value => ({ f: 'put', args: [value], result: undefined })),
)
