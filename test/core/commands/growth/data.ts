/** Two shards with data of a given size, on which calls run as the router and the coordinator run them. */
import { shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../../src/core/commands/command.ts'
import {
  encodeEnvelope,
  type Operation,
  prepareOperation,
} from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { keysOf } from '../../../../src/core/commands/shared/scatter.ts'
import { commands, parseSpanningCall } from '../../../../src/core/commands/table.ts'
import { sequenceOf } from '../../../../src/core/commands/transactions/spanning.ts'
import { keysByShard } from '../../../../src/core/commands/transactions/split.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { ChangeRing } from '../../../../src/core/keyspace/watch/changes.ts'
import { runAsJob } from '../run-as-job.ts'

const nowMs = 1_700_000_000_000
/** Their hash tags are in different shards. */
const [near, far] = ['{a}', '{b}']
/** The keys that may be in the other shard. `twin` equals `set`, and `few` has five of its members. */
const movable = ['few', 'twin', 'none']

export function wordsOf(line: string, isAcross: boolean): string[] {
  const keyOf = (name: string) => (isAcross && movable.includes(name) ? far : near) + name
  return line.split(' ').map(word => (word.startsWith(':') ? keyOf(word.slice(1)) : word))
}

export const shardsOf = ([name, ...args]: readonly string[]) =>
  keysByShard(parseSpanningCall(name!, args.map(fromLatin1)), 2).size

export class Data {
  readonly rows: readonly MemoryRows[]
  private readonly machines: readonly StateMachine[]
  private readonly random = new Prng(1)

  constructor(rows = [new MemoryRows(), new MemoryRows()]) {
    this.rows = rows
    this.machines = rows.map(each => new StateMachine(each, commands, new ChangeRing()))
  }

  /** Each collection has `size` elements (a multiple of 130), each shard that many other keys, and the string 520 bytes for each. */
  static of(size: number): Data {
    const data = new Data()
    const call = (
      line: string,
      each: (i: number) => readonly (string | number)[] = () => [],
      isAcross = false,
    ) =>
      data.call([
        ...wordsOf(line, isAcross),
        ...Array.from({ length: size }, (_, i) => each(i).map(String)).flat(),
      ])
    for (const tag of [near, far]) call('MSET', i => [`${tag}filler${i}`, 'v'])
    for (const isAcross of [false, true]) {
      call('SADD :few m1 m2 m3 m50 other', undefined, isAcross)
      call('SADD :twin', i => [`m${i}`], isAcross)
    }
    call(`SET :text ${'x'.repeat(520 * size)}`)
    call('SADD :set', i => [`m${i}`])
    call('HSET :hash', i => [`m${i}`, i])
    call('RPUSH :list', i => [`m${i}`])
    call('ZADD :zset', i => [i, `m${i}`])
    call('ZADD :names', i => [0, `m${i}`])
    call('GEOADD :places', i => [i / 200, 0, `m${i}`])
    // Both sizes are dense, as Redis's O(1) assumes.
    data.call([
      ...wordsOf('PFADD :visitors', false),
      ...Array.from({ length: 3_000 + size }, (_, i) => `m${i}`),
    ])
    for (let from = 0; from < size; from += 130) {
      const lines = Array.from({ length: 130 }, (_, i) => `:stream ${from + i + 1} f v`)
      const operations = lines.map(line => ({ command: 'XADD', args: wordsOf(line, false).map(fromLatin1) }))
      data.apply(shardOfSlot(slotOf(fromLatin1(near)), 2), operations)
    }
    call('XGROUP CREATE :stream g 0')
    for (let i = 0; i < size; i += 10_000) call('XREADGROUP GROUP g c STREAMS :stream >')
    return data
  }

  copy(): Data {
    return new Data(this.rows.map(rows => rows.copy()))
  }

  /** Throws the call's error. */
  call([name, ...words]: readonly string[]): Reply {
    const call = parseSpanningCall(name!, words.map(fromLatin1))
    const { command, args } = call
    const operation = { command: command.name, args }
    if (command.keys === 'every-shard' || command.keys === 'none') return this.run(0, operation)
    if (command.plan !== undefined) {
      let step: Plan | Reply = command.plan(args, shardingOf({ shardCount: 2 }), this.random)
      while ('request' in step)
        step = step.next(step.request.map(part => this.run(part.shard, { ...operation, ...part })))
      return step
    }
    if (keysByShard(call, 2).size === 1) return this.route(operation)
    const sequence = sequenceOf(call, 2)
    for (let next = sequence.next([]); ; next = sequence.next(next.value.map(each => this.route(each))))
      if (next.done === true) return next.value
  }

  private route(operation: Operation): Reply {
    const [key] = keysOf(commands.get(operation.command)!, operation.args)
    return this.run(shardOfSlot(slotOf(key!), 2), operation)
  }

  private run(shard: number, { command: name, args }: Operation): Reply {
    const [machine, command] = [this.machines[shard]!, commands.get(name)!]
    if (command.access === 'read') {
      const result = machine.read(command, args, { wallNowMs: null })
      if (result.kind === 'reply') return result.reply
      throw result.kind === 'rejected' ? result.error : new Error(result.kind)
    }
    if (command.draws === undefined) return this.apply(shard, [{ command: name, args }])
    return runAsJob(this.rows[shard]!, [{ command: name, args }], supportedLevel, machine.revision + 1)[0]!
  }

  private apply(shard: number, calls: readonly Operation[]): Reply {
    const machine = this.machines[shard]!
    const context = { wallMs: nowMs, random: this.random }
    const operations = calls.map(({ command, args }) =>
      prepareOperation(commands.get(command)!, args, context),
    )
    const entry = encodeEnvelope({ timestampMs: nowMs, session: null, operations, level: supportedLevel })
    const applied = machine.apply(machine.revision + 1, entry)
    if (applied.kind === 'rejected') throw applied.error
    return applied.replies[0]!
  }
}
