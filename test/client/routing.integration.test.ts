import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { RoundhouseError } from '../../src/base/errors.ts'
import { deferred } from '../../src/base/lib/deferred.ts'
import type { Client } from '../../src/client/entry.ts'
import type { CallResult } from '../../src/cluster/node/ports.ts'
import { eventually } from '../support/cluster-harness.ts'
import { nothing, someStatus, value } from '../wire/grpc/fake-service.ts'
import { count, done, errorOf, type FakeNode, FakeNodes, notLeader, shardOf, silence } from './fake-nodes.ts'

let fakes: FakeNodes
let nodes: FakeNode[]
const clients: Client[] = []
const connected = async (options: Parameters<FakeNodes['connect']>[0] = {}) => {
  const client = await fakes.connect(options)
  clients.push(client)
  return client
}
beforeEach(async () => {
  fakes = await FakeNodes.start(3)
  nodes = fakes.nodes
})
afterEach(async () => {
  await Promise.all(clients.splice(0).map(client => client.destroy()))
  await fakes.close()
})

describe('a client call', () => {
  it('goes directly to the leader of its key', async () => {
    fakes.leaders = [0, 1, 2, 1]
    const client = await connected()
    for (const key of ['a', 'b', 'c', 'd', 'e', 'f']) {
      await client.get(key)
      const leader = nodes[fakes.leaders[shardOf(key)]!]!
      const call = leader.calls.at(-1)!
      assert.deepEqual(
        [leader.commands.at(-1), call.forward, call.read],
        [`GET ${key}`, false, 'linearizable'],
      )
    }
  })

  it('follows a redirect from a non-leader, so that the next call needs none', async () => {
    nodes[0]!.onExecute = async () => {
      throw notLeader(nodes[2]!.address)
    }
    nodes[2]!.onExecute = async () => done
    const client = await connected()
    assert.equal(await client.set('k', 'v'), true)
    assert.deepEqual(
      nodes.map(node => node.calls.length),
      [1, 0, 1],
    )
    assert.equal(nodes[2]!.calls[0]!.forward, false)
    await client.set('k', 'w')
    assert.deepEqual(
      nodes.map(node => node.calls.length),
      [1, 0, 2],
    )
  })

  it('is sent to another node for forwarding when no leader is known', async () => {
    nodes[0]!.onExecute = async () => {
      throw notLeader(null)
    }
    nodes[1]!.onExecute = nodes[2]!.onExecute = async () => done
    const client = await connected()
    assert.equal(await client.set('k', 'v'), true)
    const [call] = [...nodes[1]!.calls, ...nodes[2]!.calls]
    assert.equal(call!.forward, true)
  })

  it('goes to any node when its keys have several leaders', async () => {
    fakes.leaders = [0, 1, 2, 1]
    const client = await connected()
    for (const node of nodes)
      node.onExecute = async () => ({ reply: { kind: 'list', items: [{}, {}, {}] }, revision: 0, lagMs: 0 })
    assert.deepEqual(await client.mget('a', 'b', 'c'), [null, null, null])
    assert.deepEqual(
      nodes.flatMap(node => node.calls.map(call => call.forward)),
      [true],
    )
  })

  it('goes to any replica if it is a stale read', async () => {
    const client = await connected()
    for (let turn = 0; turn < 6; turn++) await client.stale.get('k')
    assert.ok(nodes.every(node => node.calls.every(call => call.read === 'stale')))
    assert.ok(nodes.filter(node => node.calls.length > 0).length > 1, 'not one node for all')
  })

  it('reports an empty key, wherever the command has its other arguments', async () => {
    const client = await connected()
    const calls = [client.get(''), client.set('', 'v'), client.hset('', 'f', 'v'), client.del('', 'a')]
    await Promise.all(calls.map(call => assert.rejects(call, { code: 'EMPTY_KEY', outcome: 'refused' })))
  })

  it('is routed without a shard map', async () => {
    for (const node of nodes)
      node.mapError = new RoundhouseError('DENIED', { who: 'ada', what: 'call Map', needed: 'an admin' })
    const { address } = nodes[1]!
    nodes[0]!.onExecute = nodes[2]!.onExecute = async () => {
      throw notLeader(address)
    }
    nodes[1]!.onExecute = async () => value('v')
    const client = await connected()
    for (let turn = 0; turn < 5; turn++) assert.equal(await client.get('k'), 'v')
    assert.equal(nodes[1]!.calls.length, 5)
    assert.ok(nodes[0]!.calls.length + nodes[2]!.calls.length <= 1)
  })
})

describe('a retried write', () => {
  it('keeps its session and sequence', async () => {
    let isFirst = true
    for (const node of nodes) {
      node.onExecute = async () => {
        if (!isFirst) return count(1)
        isFirst = false
        throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the leader changed' })
      }
    }
    const client = await connected()
    assert.equal(await client.incr('n'), 1)
    const sessions = nodes.flatMap(node => node.calls.map(call => call.session!))
    assert.equal(sessions.length, 2)
    assert.deepEqual(sessions[0], sessions[1])
    assert.equal(sessions[0]!.id.byteLength, 16)
    // The session uses the cluster's clock, not the local one.
    const createdMs = Buffer.from(sessions[0]!.id).readUIntBE(0, 6)
    assert.ok(Math.abs(createdMs - someStatus.timeMs) < 60_000)
  })

  it('holds back the watermark of its session until it is settled', async () => {
    const gate = deferred<CallResult>()
    nodes[0]!.onExecute = async ({ args }) =>
      Buffer.from(args[0]!).toString() === 'slow' ? gate.promise : done
    const client = await connected()
    const slow = client.set('slow', '1')
    await eventually('it is under way', 2_000, () => nodes[0]!.calls.length === 1)
    const keys = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'].filter(key => shardOf(key) !== shardOf('slow'))
    const others = keys.map(key => client.set(key, '1'))
    await eventually('they are under way', 2_000, () => nodes[0]!.calls.length === 1 + keys.length)
    gate.resolve(done)
    await Promise.all([slow, ...others])
    await client.set('z', '1')
    const marks = nodes[0]!.calls.map(call => [call.session!.sequence, call.session!.ackedBelow])
    assert.deepEqual(marks, [
      [1, 1],
      ...keys.map((_, index) => [index + 2, 1]),
      [keys.length + 2, keys.length + 2],
    ])
  })

  it('leaves an unresponsive node, which later writes avoid', async () => {
    nodes[0]!.onExecute = silence
    nodes[1]!.onExecute = nodes[2]!.onExecute = async () => count(7)
    const client = await connected({ retry: { attemptTimeout: 150 } })
    assert.equal(await client.incr('n'), 7)
    assert.equal(await client.incr('n'), 7)
    assert.equal(nodes[0]!.calls.length, 1)
    const [tried] = nodes[0]!.calls
    const again = [...nodes[1]!.calls, ...nodes[2]!.calls].map(call => call.session!)
    assert.deepEqual(
      again.find(({ sequence }) => sequence === tried!.session!.sequence),
      tried!.session,
    )
  })

  it('finishes although every attempt takes longer than the attempt timeout', async () => {
    for (const node of nodes) node.onExecute = () => sleep(300, count(2))
    const client = await connected({ retry: { attemptTimeout: 50 } })
    const other = ['a', 'b', 'c', 'd', 'e'].find(key => shardOf(key) !== shardOf('k'))!
    assert.equal(await client.del('k', other), 2)
    // This request is not a command, and has a retry loop of its own.
    const error = new RoundhouseError('WRONG_TYPE', { actual: 'hash', wanted: 'string' })
    for (const node of nodes) node.onExecute = () => sleep(300).then(() => Promise.reject(error))
    assert.equal((await errorOf(client.atomic([['INCR', 'k']]))).code, 'WRONG_TYPE')
  })

  it('is not resent while it waits behind calls that are getting responses', async () => {
    let last = Promise.resolve()
    nodes[0]!.onExecute = () => {
      last = last.then(() => new Promise(resolve => setTimeout(resolve, 10)))
      return last.then(() => done)
    }
    const client = await connected({ retry: { attemptTimeout: 500 } })
    await Promise.all(Array.from({ length: 80 }, (_, turn) => client.set('k', turn)))
    assert.deepEqual(
      nodes.map(node => node.calls.length),
      [80, 0, 0],
    )
  })

  it('blocks the calls behind it for at most one attempt timeout if it hangs', async () => {
    const other = ['a', 'b', 'c', 'd', 'e'].find(key => shardOf(key) !== shardOf('hangs'))!
    nodes[0]!.onExecute = async call =>
      Buffer.from(call.args[0]!).toString() === 'hangs' ? silence(call) : done
    nodes[1]!.onExecute = nodes[2]!.onExecute = nodes[0]!.onExecute
    const client = await connected({ retry: { attemptTimeout: 100 } })
    const hanging = errorOf(client.with({ timeout: 1_000 }).set('hangs', '1'))
    assert.equal(await client.set(other, '1'), true)
    for (let turn = 0; turn < 20; turn++) assert.equal(await client.set(other, turn), true)
    assert.deepEqual([(await hanging).code, (await hanging).outcome], ['DEADLINE', 'unknown'])
  })

  it('moves to another node when its node shuts down', async () => {
    nodes[1]!.onExecute = nodes[2]!.onExecute = async () => done
    const started = deferred<void>()
    nodes[0]!.onExecute = call => {
      started.resolve()
      return silence(call)
    }
    const client = await connected()
    const set = client.set('k', 'v')
    await started.promise
    await nodes[0]!.close(20)
    assert.equal(await set, true)
  })

  it('backs off when its node is overloaded', async () => {
    let rejections = 2
    nodes[0]!.onExecute = async () => {
      if (rejections-- > 0) throw new RoundhouseError('OVERLOADED', { what: 'calls in flight', max: 1 })
      return done
    }
    for (const other of nodes.slice(1)) other.onExecute = nodes[0]!.onExecute
    const client = await connected()
    assert.equal(await client.set('k', 'v'), true)
  })

  it('is sent only once if retries are disabled', async () => {
    nodes[0]!.onExecute = async () => {
      throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the leader changed' })
    }
    const client = await connected({ retry: { attempts: 1 } })
    const error = await errorOf(client.set('k', 'v'))
    assert.deepEqual([error.code, error.outcome, error.attempts], ['OUTCOME_UNKNOWN', 'unknown', 1])
    assert.equal(nodes.flatMap(node => node.calls).length, 1)
  })
})

describe('a read that may be long', () => {
  it('outlasts the attempt timeout while its node responds to PING', async () => {
    const pinged = () => nodes[0]!.calls.filter(({ command }) => command === 'PING').length
    for (const node of nodes)
      node.onExecute = async ({ command }) => {
        if (command === 'EVAL_RO')
          await eventually('the attempt has been extended', 20_000, () => pinged() >= 3)
        return count(7)
      }
    const client = await connected({ timeout: 20_000, retry: { attempts: 1, attemptTimeout: 500 } })
    assert.equal(await client.evalRo('return 7', ['k']), 7)
  })

  it('leaves an unresponsive node', async () => {
    nodes[0]!.onExecute = silence
    nodes[1]!.onExecute = nodes[2]!.onExecute = async () => count(7)
    const client = await connected({ retry: { attemptTimeout: 150 } })
    assert.equal(await client.evalRo('return 7', ['k']), 7)
  })
})

describe('a call that fails', () => {
  const failing = (error: RoundhouseError) => {
    for (const node of nodes)
      node.onExecute = async () => {
        throw error
      }
  }

  it('rejects immediately with the code and message of the error', async () => {
    failing(new RoundhouseError('WRONG_TYPE', { actual: 'hash', wanted: 'string' }))
    const error = await errorOf((await connected()).incr('k'))
    assert.deepEqual(
      [error.name, error.code, error.outcome, error.command, error.attempts],
      ['CallError', 'WRONG_TYPE', 'refused', 'INCR', 1],
    )
    assert.match(error.message, /^INCR: WRONGTYPE .* a hash, not a string$/)
  })

  it('has an unknown outcome if it is a write without a response, and is rejected if it is a read', async () => {
    for (const node of nodes) node.onExecute = silence
    const client = await connected({ timeout: 200 })
    const [write, read] = await Promise.all([errorOf(client.set('k', 'v')), errorOf(client.get('k'))])
    assert.deepEqual([write.code, write.outcome], ['DEADLINE', 'unknown'])
    assert.match(
      write.message,
      /^SET: outcome unknown: .* did not respond; .* may or may not .*\(after \d+ ms and 1 attempt\)$/,
    )
    assert.deepEqual([read.code, read.outcome], ['DEADLINE', 'refused'])
  })

  it('keeps its unknown outcome when a later attempt is rejected', async () => {
    let isFirst = true
    for (const node of nodes) {
      node.onExecute = async () => {
        if (!isFirst) throw new RoundhouseError('NO_LEADER', { shard: 1, waitedMs: 9 })
        isFirst = false
        throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the leader changed' })
      }
    }
    const error = await errorOf((await connected({ retry: { attempts: 3 } })).set('k', 'v'))
    assert.deepEqual([error.code, error.outcome], ['OUTCOME_UNKNOWN', 'unknown'])
    assert.match(error.message, /last: CLUSTERDOWN/)
  })

  it('is rejected if all attempts were', async () => {
    failing(new RoundhouseError('NO_LEADER', { shard: 1, waitedMs: 9 }))
    const error = await errorOf((await connected({ timeout: 150 })).set('k', 'v'))
    assert.deepEqual([error.code, error.outcome], ['NO_LEADER', 'refused'])
    assert.ok(error.attempts > 1)
  })

  it('names the leader if the last error did', async () => {
    failing(notLeader(nodes[2]!.address))
    const error = await errorOf((await connected({ retry: { attempts: 1 } })).set('k', 'v'))
    assert.deepEqual([error.code, error.outcome, error.leader], ['NOT_LEADER', 'refused', nodes[2]!.address])
    assert.ok(nodes.flatMap(node => node.calls).length <= 5, 'hints are followed, but not for ever')
  })

  it('is reported as applied if its reply was late and too large to be stored', async () => {
    nodes[0]!.onExecute = async () => done
    const error = await errorOf((await connected()).getdel('k'))
    assert.deepEqual([error.code, error.outcome, error.command], ['REPLY_LOST', 'applied', 'GETDEL'])
  })

  it('is settled by the response to a retry, even an error', async () => {
    let isFirst = true
    for (const node of nodes) {
      node.onExecute = async () => {
        if (!isFirst) throw new RoundhouseError('WRONG_TYPE', { actual: 'hash', wanted: 'string' })
        isFirst = false
        throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the leader changed' })
      }
    }
    const error = await errorOf((await connected()).incr('k'))
    assert.deepEqual([error.code, error.outcome], ['WRONG_TYPE', 'refused'])
  })
})

describe('calls made in the same tick', () => {
  it('share one stream, in order within each shard', async () => {
    nodes[0]!.onExecute = async ({ command }) => (command === 'GET' ? nothing : done)
    const client = await connected()
    await Promise.all([client.set('k', '1'), client.get('k'), client.set('k', '2'), client.get('k')])
    assert.deepEqual(nodes[0]!.commands, ['SET k 1', 'GET k', 'SET k 2', 'GET k'])
    const [first] = nodes[0]!.calls
    assert.ok(first!.order !== undefined && nodes[0]!.calls.every(call => call.order === first!.order))
  })

  /** Returns the commands that the nodes have run. The first one that arrives is left to `first`. */
  function runExceptFirst(first: () => Promise<CallResult>): string[] {
    const applied: string[] = []
    let isFirst = true
    for (const node of nodes)
      node.onExecute = async ({ command, args, chain }) => {
        if (isFirst) {
          isFirst = false
          return await first()
        }
        // A replica starts a write in a later turn, unless its chain has broken by then.
        await new Promise(setImmediate)
        if (chain?.isBroken === true) throw new RoundhouseError('NOT_READY', { why: 'it was withdrawn' })
        applied.push([command, ...args.map(arg => Buffer.from(arg))].join(' '))
        return done
      }
    return applied
  }

  for (const error of [notLeader(null), new RoundhouseError('OVERLOADED', { what: 'calls', max: 1 })])
    it(`keep their order if the leader rejects only the first with ${error.code}`, async () => {
      const applied = runExceptFirst(() => Promise.reject(error))
      const client = await connected()
      await Promise.all(['1', '2', '3'].map(each => client.set('k', each)))
      assert.deepEqual(applied, ['SET k 1', 'SET k 2', 'SET k 3'])
    })

  it('keep their order if one of them writes across shards', async () => {
    const other = ['a', 'b', 'c', 'd'].find(key => shardOf(key) !== shardOf('k'))!
    const across = `MSET k 2 ${other} 2`
    for (const expected of [
      ['SET k 1', across],
      [across, 'SET k 3'],
    ]) {
      const applied = runExceptFirst(() => Promise.reject(new RoundhouseError('NOT_READY', { why: 'test' })))
      const client = await connected()
      await Promise.all(
        expected.map(line => line.split(' ')).map(([name, ...args]) => client.run(name!, ...args)),
      )
      assert.deepEqual(applied, expected)
    }
  })

  it('keep their order if the leader changes while the first is in flight', async () => {
    const held = deferred<CallResult>()
    const applied = runExceptFirst(() => held.promise)
    const client = await connected({ retry: { attemptTimeout: '1m' }, timeout: '1m' })
    const first = client.set('k', '1')
    await eventually('the first write', 10_000, () => nodes[0]!.calls.length === 1)
    // The rejection of a read of another shard makes the client fetch the map.
    fakes.leaders = [1, 1, 1, 1]
    const other = ['a', 'b', 'c', 'd'].find(key => shardOf(key) !== shardOf('k'))!
    nodes[0]!.onExecute = () => Promise.reject(notLeader(null))
    const third = ['a', 'b', 'c', 'd', 'e', 'f'].find(
      key => ![shardOf('k'), shardOf(other)].includes(shardOf(key)),
    )!
    await client.set(other, 'x')
    await eventually('the new map', 10_000, async () => {
      const before = nodes[0]!.calls.length
      await client.set(third, 'x')
      return nodes[0]!.calls.length === before
    })
    const second = client.set('k', '2')
    await client.set(other, 'x')
    held.reject(notLeader(nodes[1]!.address))
    await Promise.all([first, second])
    assert.deepEqual(
      applied.filter(line => line.startsWith('SET k')),
      ['SET k 1', 'SET k 2'],
    )
  })

  it('are spread over streams if they are reads that follow no write', async () => {
    const client = await connected()
    await Promise.all(Array.from({ length: 8 }, () => client.get('k')))
    assert.equal(new Set(nodes[0]!.calls.map(call => call.order)).size, 4)
  })

  it('stay on one stream if they are reads of one shard in a pipeline', async () => {
    nodes[0]!.onExecute = async () => value('v')
    const client = await connected()
    assert.deepEqual(await client.pipeline().get('k').get('k').get('k').run(), ['v', 'v', 'v'])
    assert.equal(new Set(nodes[0]!.calls.map(call => call.order)).size, 1)
  })

  it('are repeated in a pipeline if they are reads that have passed a retried one', async () => {
    let version = 0
    for (const node of nodes)
      node.onExecute = async () => {
        if (version++ === 0) throw new RoundhouseError('NOT_READY', { why: 'it is busy' })
        return value(String(version))
      }
    const client = await connected()
    assert.deepEqual(await client.pipeline().get('{k}a').get('{k}b').run(), ['3', '4'])
  })

  it('do not run again in smaller batches if the outcome of their batch is unknown', async () => {
    for (const node of nodes)
      node.onExecute = async () => {
        if (nodes.flatMap(each => each.calls).length === 1)
          throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'it is lost' })
        throw new RoundhouseError('OVERLOADED', { what: 'calls', max: 1 })
      }
    const client = await connected({ retry: { attempts: 3 } })
    const results = await client.pipeline().incr('a').get('b').settle()
    assert.deepEqual(
      results.map(each => each.status === 'rejected' && each.reason.outcome),
      ['unknown', 'refused'],
    )
    const sent = nodes.flatMap(each => each.calls).map(call => `${call.command} ${call.session!.sequence}`)
    assert.deepEqual(sent, ['KEY.EXEC 1', 'KEY.EXEC 1', 'KEY.EXEC 1'])
  })
})

describe('an AbortSignal', () => {
  it('aborts calls in flight, leaving writes with an unknown outcome', async () => {
    nodes[0]!.onExecute = silence
    const client = await connected()
    const controller = new AbortController()
    const aborted = client.with({ signal: controller.signal })
    const calls = [errorOf(aborted.set('k', 'v')), errorOf(aborted.get('x'))]
    await eventually('both are sent', 2_000, () => nodes[0]!.calls.length === 2)
    controller.abort(new Error('enough'))
    const [write, read] = await Promise.all(calls)
    assert.deepEqual([write!.name, write!.code, write!.outcome], ['AbortError', 'ABORTED', 'unknown'])
    assert.deepEqual([read!.code, read!.outcome], ['ABORTED', 'refused'])
    assert.equal((write!.cause as Error).message, 'enough')
  })

  it('prevents any request if it is already aborted', async () => {
    const client = await connected()
    const error = await errorOf(client.with({ signal: AbortSignal.abort() }).set('k', 'v'))
    assert.deepEqual([error.code, error.outcome], ['ABORTED', 'refused'])
    assert.equal(nodes[0]!.calls.length, 0)
  })

  it('can abort many calls without a listener leak warning', async () => {
    nodes[0]!.onExecute = silence
    const warnings: Error[] = []
    const onWarning = (warning: Error) => warnings.push(warning)
    process.on('warning', onWarning)
    const controller = new AbortController()
    const view = (await connected()).with({ signal: controller.signal })
    const calls = Array.from({ length: 100 }, () => errorOf(view.get('k')))
    controller.abort()
    assert.ok((await Promise.all(calls)).every(error => error.code === 'ABORTED'))
    await new Promise(resolve => setImmediate(resolve))
    process.off('warning', onWarning)
    assert.deepEqual(warnings, [])
  })

  it('also cancels a single call on the node', async () => {
    const controller = new AbortController()
    const ended = deferred<void>()
    for (const node of nodes) {
      node.onExecute = call => {
        call.signal!.addEventListener('abort', () => ended.resolve())
        return silence(call)
      }
    }
    const client = await connected()
    const call = errorOf(client.with({ signal: controller.signal }).dbsize())
    await eventually('it is sent', 2_000, () => nodes.some(node => node.calls.length > 0))
    controller.abort()
    assert.equal((await call).code, 'ABORTED')
    await ended.promise
  })
})

describe('the limits of a client', () => {
  it('queue excess calls in order', async () => {
    let inFlight = 0
    let max = 0
    const gate = deferred<void>()
    nodes[0]!.onExecute = async () => {
      max = Math.max(max, ++inFlight)
      await gate.promise
      inFlight--
      return done
    }
    const client = await connected({ maxInFlight: 4 })
    const writes = Array.from({ length: 50 }, (_, turn) => client.set('k', turn))
    await eventually('four are under way', 2_000, () => inFlight === 4)
    gate.resolve()
    await Promise.all(writes)
    assert.equal(max, 4)
    assert.deepEqual(
      nodes[0]!.commands,
      Array.from({ length: 50 }, (_, turn) => `SET k ${turn}`),
    )
  })

  it('let 20,000 simultaneous calls wait by default', async () => {
    for (const node of nodes) node.onExecute = silence
    const client = await connected()
    const all = Array.from({ length: 20_000 }, (_, turn) => errorOf(client.set(`k${turn}`, 'v')))
    await client.destroy()
    assert.deepEqual([...new Set((await Promise.all(all)).map(({ code }) => code))], ['CLOSED'])
  })

  it('reject calls when the queue is full', async () => {
    nodes[0]!.onExecute = silence
    const client = await connected({ maxInFlight: 2, maxQueued: 3, timeout: 300 })
    const patient = client.with({ timeout: 600 })
    const errors = await Promise.all(
      [patient, patient, client, client, client, client].map(each => errorOf(each.set('k', 'v'))),
    )
    assert.deepEqual(
      errors.map(error => [error.code, error.outcome]),
      [
        // The timeout of a queued call starts when it is sent.
        ...Array.from({ length: 5 }, () => ['DEADLINE', 'unknown']),
        ['QUEUE_FULL', 'refused'],
      ],
    )
    assert.match(errors[5]!.message, /2 are in flight and 3 are queued, which is the limit \(maxQueued\)/)
  })

  it('let many calls time out together, and keep serving', async () => {
    const gate = deferred<CallResult>()
    for (const node of nodes) node.onExecute = () => gate.promise
    const client = await connected({ maxInFlight: 500, timeout: 100 })
    const errors = await Promise.all(
      Array.from({ length: 2_000 }, (_, turn) => errorOf(client.set(`k${turn}`, 'v'))),
    )
    const late = ['DEADLINE', 'UNREACHABLE', 'OUTCOME_UNKNOWN']
    assert.deepEqual(
      errors.filter(error => !late.includes(error.code)),
      [],
    )
    gate.resolve(done)
    assert.equal(await client.with({ timeout: 10_000 }).set('k', 'v'), true)
  })

  it('lose no call that is queued behind an expired one', async () => {
    const gate = deferred<CallResult>()
    nodes[0]!.onExecute = () => gate.promise
    const client = await connected({ maxInFlight: 1, timeout: 300 })
    const patient = client.with({ timeout: 10_000 })
    const late = [errorOf(client.set('a', 'v')), errorOf(client.set('b', 'v'))]
    const others = ['c', 'd', 'e'].map(key => patient.set(key, 'v'))
    await eventually('the first is sent', 2_000, () => nodes[0]!.calls.length === 1)
    // Block the event loop until both have timed out, so that the second is found at the head of the queue.
    const until = performance.now() + 400
    while (performance.now() < until);
    await Promise.all(late)
    gate.resolve(done)
    assert.deepEqual(await Promise.all(others), [true, true, true])
    assert.equal(await patient.set('f', 'v'), true)
  })

  it('can disable queuing', async () => {
    nodes[0]!.onExecute = async () => done
    const client = await connected({ maxInFlight: 1, maxQueued: 0 })
    assert.equal(await client.set('k', 'v'), true)
    const [first, second] = await Promise.allSettled([client.set('k', 'v'), client.set('k', 'v')])
    assert.deepEqual([first.status, second.status], ['fulfilled', 'rejected'])
  })

  it('reject arguments that exceed the byte limit', async () => {
    nodes[0]!.onExecute = silence
    const client = await connected({ maxBytes: 1_000, timeout: 200 })
    const first = errorOf(client.set('k', 'v'.repeat(900)))
    assert.equal((await errorOf(client.set('k', 'v'.repeat(200)))).code, 'QUEUE_FULL')
    await first
    assert.equal((await errorOf(client.set('k', 'v'.repeat(200)))).code, 'DEADLINE')
  })

  it('keep hanging calls from filling the sessions of other calls', async () => {
    nodes[0]!.onExecute = async call =>
      Buffer.from(call.args[0]!).toString() === 'hangs' ? silence(call) : done
    const client = await connected()
    const other = ['a', 'b', 'c', 'd', 'e'].find(key => shardOf(key) !== shardOf('hangs'))!
    const hangs = errorOf(client.set('hangs', '1'))
    await eventually('it is under way', 2_000, () => nodes[0]!.calls.length === 1)
    const writes = Promise.allSettled(Array.from({ length: 1_020 }, () => client.set(other, '1')))
    await eventually('the others begin', 5_000, () => nodes[0]!.calls.length > 200)
    await client.destroy()
    await Promise.all([hangs, writes])
    for (const { session } of nodes[0]!.calls) assert.ok(session!.sequence - session!.ackedBelow < 1_000)
  })
})

describe('a client that closes', () => {
  it('finishes the calls in flight and accepts no new ones', async () => {
    const gate = deferred<CallResult>()
    nodes[0]!.onExecute = () => gate.promise
    const client = await connected()
    const set = client.set('k', 'v')
    await eventually('it is sent', 2_000, () => nodes[0]!.calls.length === 1)
    const closed = client.close()
    const rejected = await errorOf(client.get('k'))
    assert.deepEqual([rejected.code, rejected.outcome], ['CLOSED', 'refused'])
    gate.resolve(done)
    assert.equal(await set, true)
    await closed
    await client.close()
  })

  it('settles all calls immediately when it is destroyed', async () => {
    nodes[0]!.onExecute = silence
    const client = await connected({ maxInFlight: 2 })
    const calls = [client.set('k', 'v'), client.get('x'), client.set('y', 'v')].map(errorOf)
    await eventually('two are sent', 2_000, () => nodes[0]!.calls.length === 2)
    await client.destroy()
    const errors = await Promise.all(calls)
    assert.deepEqual(
      errors.map(error => [error.code, error.outcome]),
      [
        ['CLOSED', 'unknown'],
        ['CLOSED', 'refused'],
        ['CLOSED', 'refused'],
      ],
    )
  })
})
