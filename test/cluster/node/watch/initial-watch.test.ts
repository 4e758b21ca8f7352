import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { oneShard } from '../../../../src/base/api/slot.ts'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { OwnCalls } from '../../../../src/cluster/node/ports.ts'
import { InitialWatch } from '../../../../src/cluster/node/watch/initial-watch.ts'
import type { OpenWatch, WatchOptions } from '../../../../src/cluster/node/watch/ports.ts'
import type { Plan, Reply } from '../../../../src/core/commands/command.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import type { Change } from '../../../../src/core/keyspace/watch/changes.ts'
import { Shard } from '../../../core/commands/shard.ts'

/** One shard, whose changes reach its watches only on `arrive`, and without their values. */
class Node {
  readonly shard = new Shard()
  private readonly changes: Change[] = []
  private arrived = 0
  private compactedTo = 0

  write(command: 'SET' | 'DEL', key: string, ...value: string[]): void {
    this.shard.call(command, key, ...value)
    const kind = command === 'SET' ? 'set' : 'delete'
    this.changes.push({
      index: this.changes.length + 1,
      number: 0,
      key,
      kind,
      type: 'string',
      timeMs: 1,
      value: null,
    })
  }

  arrive(): void {
    this.arrived = this.changes.length
  }

  compact(): void {
    this.compactedTo = this.changes.length
  }

  private async openPlain({ from }: WatchOptions): Promise<OpenWatch> {
    const cursor = new Map([[0, typeof from === 'number' ? from : this.changes.length]])
    const next: OpenWatch['next'] = async () => {
      const after = cursor.get(0)!
      if (after < this.compactedTo)
        throw new RoundhouseError('COMPACTED', { shard: 0, after, start: 0, cursor: '' })
      if (after >= this.arrived) return { kind: 'idle' }
      cursor.set(0, this.arrived)
      return {
        kind: 'changes',
        shard: 0,
        changes: this.changes.slice(after, this.arrived),
        position: this.arrived,
      }
    }
    return { cursor, next, close() {} }
  }

  open(from: number | null): Promise<OpenWatch> {
    const read = (name: string, args: readonly Uint8Array[]) => {
      const result = this.shard.read(name, [...args], null)
      assert.ok(result.kind === 'reply')
      return result.reply
    }
    const submit: OwnCalls['router']['submit'] = ({ command, args, trace }, receiver) => {
      assert.ok(trace !== undefined, 'only a read with a trace waits for memory')
      let step: Plan | Reply =
        commands.get(command)!.plan?.(args, oneShard, new Prng(1)) ?? read(command, args)
      while ('request' in step) step = step.next(step.request.map(part => read(command, part.args)))
      receiver.receive({ reply: step, revision: 0, lagMs: 0 })
    }
    const options = { key: null, prefix: fromLatin1(''), from, initial: { hasValues: true } }
    return InitialWatch.open(
      { router: { submit }, timeoutMsMax: 1 },
      { open: each => this.openPlain(each) },
      options,
    )
  }
}

/** Returns the next result that is not plainly idle, or ''. A page has two keys. */
async function next(watch: OpenWatch): Promise<string> {
  for (let tries = 0; tries < 4; tries++) {
    const result = await watch.next(140, 0)
    if (result.kind === 'changes')
      return result.changes
        .map(({ key, kind, value }) => `${key}=${value ? toLatin1(value) : kind}`)
        .join(' ')
    if (result.mark !== undefined) return result.mark
  }
  return ''
}

describe('a watch that starts with the existing keys', () => {
  it('passes on only the changes that its pages lack, and has a cursor once it has passed them', async () => {
    const node = new Node()
    for (const key of 'abcde') node.write('SET', key, '1')
    const watch = await node.open(null)
    assert.equal(await next(watch), 'loading')
    node.write('SET', 'aa', 'brief')
    node.write('DEL', 'aa')
    assert.equal(await next(watch), 'a=1 b=1')
    node.write('SET', 'a', '2')
    node.write('SET', 'c', '2')
    node.arrive()
    assert.deepEqual([await next(watch), await next(watch)], ['a=2', 'c=2 d=1'])
    node.write('SET', 'e', '2')
    assert.deepEqual([await next(watch), await next(watch), await next(watch)], ['e=2', 'loaded', ''])
    assert.equal(watch.cursor.size, 0)
    node.write('DEL', 'b')
    node.arrive()
    assert.deepEqual([await next(watch), await next(watch), [...watch.cursor]], ['b=delete', '', [[0, 11]]])
  })

  it('reads omitted values a few at a time, with the cursor before the others', async () => {
    const node = new Node()
    for (const [i, key] of [...'abacde'].entries()) node.write('SET', key, `${i}`)
    node.arrive()
    const watch = await node.open(0)
    assert.deepEqual([await next(watch), [...watch.cursor]], ['a=set b=1 a=2 c=3', [[0, 4]]])
    assert.deepEqual([await next(watch), [...watch.cursor]], ['d=4 e=5', [[0, 6]]])
  })

  it('loads again if the history has a gap', async () => {
    const node = new Node()
    for (const key of 'ab') node.write('SET', key, '1')
    const watch = await node.open(2)
    node.write('DEL', 'a')
    node.compact()
    assert.deepEqual([await next(watch), watch.cursor.size], ['loading', 0])
    assert.deepEqual([await next(watch), await next(watch)], ['b=1', 'loaded'])
  })
})
