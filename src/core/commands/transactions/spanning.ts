/**
 * Runs a command whose keys are in several shards as a sequence of commands that each stay in one. An interactive
 * transaction makes the sequence atomic. Each sequence checks everything that can fail before its first write.
 */
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, emptyBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { GatherPart, Plan, Reply } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import { operationsOf } from '../server/atomic.ts'
import { rejectionIn } from '../server/exec.ts'
import { type Pacing, planAcross } from '../shared/across.ts'
import { rejectNoSuchKey } from '../shared/errors.ts'
import { integerBytes } from '../shared/integer.ts'
import { checkOneSlot } from '../shared/one-slot.ts'
import { count, done, nil } from '../shared/replies.ts'
import { argsOfPart } from '../shared/scatter.ts'
import { keysByShard, type Statement } from './split.ts'
import { dumpKey, putKey } from './transfer.ts'

export interface Request extends Operation {
  /** A read of one key whose reply may be too long to repeat at commit. */
  readonly mayBeLong?: true
  /** A read that is not repeated at commit. */
  readonly isUnchecked?: true
}

/** Yields requests and receives their replies. Requests that are yielded together are reads, and may run concurrently. */
export type Sequence<Result = Reply> = Generator<readonly Request[], Result, readonly Reply[]>

/** The sequence throws the command's rejection. `turn` is an integer that varies between calls, but not between the passes of one. */
export function sequenceOf(
  statement: Statement,
  shardCount: number,
  pacing: Pacing | null = null,
  turn = 0,
): Sequence {
  const { command, args } = statement
  const [source, destination] = args as [Bytes, Bytes]
  if (command.gather !== undefined) return scatter(statement, command.name, shardCount, turn)
  if (command.name === 'SORT') return sortAndStore(args, command.destination!(args)!)
  if (command.across !== undefined) return follow(planAcross(command, args, shardCount, pacing), command.name)
  switch (command.name) {
    case 'MSETNX':
      return setIfAllMissing(statement, shardCount)
    case 'RENAME':
    case 'RENAMENX':
      return rename(source, destination, command.name === 'RENAME')
    case 'COPY':
      return copy(source, destination, args.slice(2).some(isWord('REPLACE')))
    case 'RPOPLPUSH':
      return moveElement(source, destination, 'RPOP', 'LPUSH')
    case 'LMOVE': {
      const [from, to] = args.slice(2).map(isWord('LEFT'))
      return moveElement(source, destination, from ? 'LPOP' : 'RPOP', to ? 'LPUSH' : 'RPUSH')
    }
    case 'SMOVE':
      return moveMember(source, destination, args[2]!)
    default:
      return rejectSpan(statement.keys)
  }
}

/**
 * Runs GETREV or KEY.REVISION on a key that the transaction has written. Its revision is not known before the commit, and
 * rises with every write to the shard, so only the rest of the reply is validated.
 */
export function* readOwnRevision(key: Bytes, hasValue: boolean): Sequence {
  const found = yield* call(hasValue ? 'GET' : 'EXISTS', key)
  if (found.kind === 'nil' || isZero(found)) return found
  const reply = yield* send({ command: 'KEY.REVISION', args: [key], isUnchecked: true })
  const revision = Math.max(1, reply.kind === 'count' ? Number(reply.count) : 0)
  if (found.kind !== 'value') return count(revision)
  return { kind: 'list', items: [{ value: found.value }, { value: integerBytes(revision) }] }
}

function rejectSpan(keys: readonly Bytes[]): never {
  for (const key of keys) checkOneSlot(keys[0]!, key)
  throw invalid('keys', 'keys with one hash tag')
}

const isWord = (word: string) => (arg: Bytes) => toLatin1(arg).toUpperCase() === word

const concurrentReadsMax = 512

function* sendAll(requests: readonly Request[]): Sequence<Reply[]> {
  const replies: Reply[] = []
  for (let at = 0; at < requests.length; at += concurrentReadsMax)
    replies.push(...(yield requests.slice(at, at + concurrentReadsMax)))
  const rejected = replies.find(reply => rejectionIn(reply) !== undefined)
  if (rejected !== undefined) throw rejectionIn(rejected)!
  return replies
}

function* send(request: Request): Sequence {
  return (yield* sendAll([request]))[0]!
}

const call = (command: string, ...args: Bytes[]) => send({ command, args })

const isZero = (reply: Reply) => reply.kind === 'count' && Number(reply.count) === 0

/** Returns whether the key exists. Throws WRONG_TYPE. */
function* exists(key: Bytes, wanted?: string): Sequence<boolean> {
  const reply = yield* call('TYPE', key)
  const actual = reply.kind === 'value' ? toLatin1(reply.value) : 'none'
  if (actual === 'none') return false
  if (wanted !== undefined && actual !== wanted) throw new RoundhouseError('WRONG_TYPE', { actual, wanted })
  return true
}

function* scatter(statement: Statement, name: string, shardCount: number, turn = 0): Sequence {
  const { command, args } = statement
  for (const precondition of command.preconditions?.(args) ?? []) yield* send(precondition)
  const parts: GatherPart[] = []
  const groups = [...keysByShard(statement, shardCount).values()]
  // Otherwise a backlog in the first shard would fill every page, and the other shards would never be read.
  if (command.isPageFull !== undefined) groups.push(...groups.splice(0, turn % groups.length))
  for (const positions of groups) {
    if (command.isPageFull?.(parts, args) === true) break
    parts.push({
      positions,
      reply: yield* send({ command: name, args: argsOfPart(command, args, positions) }),
    })
  }
  return command.gather?.(parts, args) ?? done
}

function* setIfAllMissing(statement: Statement, shardCount: number): Sequence {
  const { keys } = statement
  for (const positions of keysByShard(statement, shardCount).values())
    if (!isZero(yield* send({ command: 'EXISTS', args: positions.map(at => keys[at]!) }))) return count(0)
  yield* scatter(statement, 'MSET', shardCount)
  return count(1)
}

function* put(key: Bytes, event: string, dumped?: Reply): Sequence {
  return yield* call(putKey.name, key, fromLatin1(event), ...(dumped?.kind === 'value' ? [dumped.value] : []))
}

const dump = (key: Bytes) => send({ command: dumpKey.name, args: [key], mayBeLong: true })

function* rename(from: Bytes, to: Bytes, mayReplace: boolean): Sequence {
  if (!(yield* exists(from))) rejectNoSuchKey(from)
  if (!mayReplace && (yield* exists(to))) return count(0)
  const dumped = yield* dump(from)
  yield* put(to, 'rename_to', dumped)
  yield* put(from, 'rename_from')
  return mayReplace ? done : count(1)
}

function* copy(from: Bytes, to: Bytes, mayReplace: boolean): Sequence {
  if (!(yield* exists(from)) || (!mayReplace && (yield* exists(to)))) return count(0)
  yield* put(to, 'copy_to', yield* dump(from))
  return count(1)
}

function* moveElement(source: Bytes, destination: Bytes, pop: string, push: string): Sequence {
  if (!(yield* exists(source, 'list'))) return nil
  yield* exists(destination, 'list')
  const popped = yield* call(pop, source)
  if (popped.kind === 'value') yield* call(push, destination, popped.value)
  return popped
}

function* moveMember(source: Bytes, destination: Bytes, member: Bytes): Sequence {
  if (!(yield* exists(source))) return count(0)
  yield* exists(destination, 'set')
  if (isZero(yield* call('SREM', source, member))) return count(0)
  yield* call('SADD', destination, member)
  return count(1)
}

const sortOptionArguments: Readonly<Record<string, number>> = { BY: 1, GET: 1, STORE: 1, LIMIT: 2 }

/** Sorts in the shard of the source, which also has the keys that its patterns name. */
function* sortAndStore(args: readonly Bytes[], destination: Bytes): Sequence {
  const unstored = [args[0]!]
  for (let at = 1, end = 1; at < args.length; at = end) {
    const option = toLatin1(args[at]!).toUpperCase()
    end = at + 1 + (sortOptionArguments[option] ?? 0)
    if (option !== 'STORE') unstored.push(...args.slice(at, end))
  }
  const hasPattern = unstored.slice(1).some(arg => arg.includes(0x2a))
  const sorted = yield* send({
    command: 'SORT_RO',
    args: unstored,
    ...(hasPattern ? {} : { mayBeLong: true }),
  })
  const values = sorted.kind === 'list' ? sorted.items.map(({ value }) => value ?? emptyBytes) : []
  yield* call('DEL', destination)
  if (values.length > 0) yield* store([{ command: 'RPUSH', args: [destination, ...values] }])
  return count(values.length)
}

/** An even number, so that no pair of score and member is divided. */
const elementArgumentsMax = 2_048

function* follow(plan: Plan, name: string): Sequence {
  let step: Plan | Reply = plan
  while ('request' in step) {
    const requests = step.request.map(
      ({ command = name, args }): Request =>
        isValueRead(command) ? { command, args, mayBeLong: true } : { command, args },
    )
    // A plan's write is a step of its own.
    const [first] = requests
    const replies =
      first?.command === 'ATOMIC' ? [yield* store(operationsOf(first.args))] : yield* sendAll(requests)
    step = step.next(replies)
  }
  return step
}

const isValueRead = (command: string) => /^(GET|[LZ]RANGE|[HSZ]SCAN|SMISMEMBER|ZMSCORE|GEO\w+)$/.test(command)

function* store(operations: readonly Operation[]): Sequence {
  for (const { command, args } of operations) {
    let at = 1
    do {
      yield* send({ command, args: [args[0]!, ...args.slice(at, at + elementArgumentsMax)] })
      at += elementArgumentsMax
    } while (at < args.length)
  }
  return done
}
