import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { levelMin, supportedLevel } from '../../../src/base/feature-levels.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { restoreHold } from '../../../src/core/metadata/backups.ts'
import { MetadataReader } from '../../../src/core/metadata/commands.ts'
import { groupNaming, isOut, metaGroup } from '../../../src/core/metadata/metadata.ts'
import { bootstrapRequest, joinRequest, MetaShard, settings } from '../../cluster/node/meta-shard.ts'

const rejection = (code: string) => ({ name: 'RoundhouseError', code })
const fresh = (...nodes: readonly string[]) => nodes.map(node => ({ node, replica: null }))
const alone = (replica: number) => ({
  birth: { replica, node: 'node1' },
  voters: [{ replica, node: 'node1' }],
  learners: [],
  index: 1,
  operation: null,
  former: [],
  unfit: [],
})

describe('a cluster that is created to await a restore', () => {
  it('holds clients through any restore until its end, which makes a backup due', () => {
    const meta = new MetaShard()
    meta.level = supportedLevel
    meta.found({
      awaitsRestore: true,
      node: { ...joinRequest('n1', { level: supportedLevel }), metaReplica: 1 },
    })
    const write = (note: string | null, holdsClients = false) => {
      meta.run('META.RESTORE', { note, holdsClients, replacedStreams: [] })
      return [restoreHold(meta.metadata) !== null, meta.metadata.restoresEnded]
    }
    assert.match(restoreHold(meta.metadata)!.message, /waiting for a backup/)
    assert.deepEqual(
      [write('partial'), write(null)],
      [
        [true, undefined],
        [false, 1],
      ],
    )
    assert.deepEqual(
      [write('partial'), write(null)],
      [
        [false, 1],
        [false, 1],
      ],
    )
    assert.deepEqual(
      [write('full', true), write(null), write(null)],
      [
        [true, 1],
        [false, 2],
        [false, 2],
      ],
    )
  })
})

describe('META.FOUND', () => {
  it('registers the first node as a member with the only replica of every shard', () => {
    const { metadata } = new MetaShard().found({ settings: { ...settings, shardCount: 2 } })
    assert.deepEqual(metadata, {
      clusterId: 'c1',
      settings: { ...settings, shardCount: 2 },
      epoch: 1,
      isPaused: false,
      level: levelMin,
      recordedLevel: 1,
      nextReplica: 4,
      nextOperation: 1,
      movesDone: 0,
      nextStream: 1,
      streams: new Map(),
      nodes: [{ ...joinRequest('node1'), metaReplica: 1, state: 'member' }],
      shards: new Map([
        [0, alone(2)],
        [1, alone(3)],
        [metaGroup, alone(1)],
      ]),
    })
  })

  it('changes nothing if the cluster is already bootstrapped', () => {
    const meta = new MetaShard().found()
    const before = meta.metadata
    meta.run('META.FOUND', bootstrapRequest({ clusterId: 'c2', firstReplica: 500 }))
    assert.equal(meta.metadata, before)
  })

  it('must precede every other command', () => {
    const meta = new MetaShard()
    for (const [command, request] of [
      ['META.JOIN', joinRequest('node2')],
      ['META.STATE', { nodeId: 'node2', state: 'member' }],
      ['META.OPEN', { group: 0, replaces: 0, voters: [], learners: [] }],
      ['META.CLOSE', { group: 0, operation: 1, voters: [], learners: [], index: 1 }],
      ['META.PAUSE', { isPaused: true }],
    ] as const)
      assert.throws(() => meta.run(command, request), rejection('NOT_READY'))
    assert.equal(meta.known, null)
  })
})

describe('META.JOIN', () => {
  it('registers a joining node and gives it a meta replica', () => {
    const meta = new MetaShard().found()
    const node = meta.join('node2')
    assert.deepEqual(node, { ...joinRequest('node2'), state: 'joining', metaReplica: 10 })
    assert.deepEqual(meta.metadata.nodes[1], node)
    assert.equal(meta.metadata.nextReplica, 11)
  })

  it('returns the same replica to the same store on every retry, and changes nothing', () => {
    const meta = new MetaShard().found()
    const node = meta.join('node2')
    const before = meta.metadata
    assert.deepEqual(meta.join('node2'), node)
    assert.equal(meta.metadata, before)
  })

  it('updates the addresses of a member and keeps its state', () => {
    const meta = new MetaShard().found().admit('node2')
    const moved = meta.join('node2', { peerAddress: 'elsewhere:1' })
    assert.deepEqual([moved.peerAddress, moved.state, moved.metaReplica], ['elsewhere:1', 'member', 10])
    assert.deepEqual(meta.metadata.nodes[1], moved)
  })

  it('rejects a known node with a different store, because its volume was lost', () => {
    const meta = new MetaShard().found().admit('node2')
    const before = meta.metadata
    assert.throws(() => meta.join('node2', { storeId: 'another' }), rejection('STORE_MISMATCH'))
    assert.equal(meta.metadata, before)
  })

  it('also rejects that node while it is leaving', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.run('META.STATE', { nodeId: 'node2', state: 'leaving' })
    assert.throws(() => meta.join('node2', { storeId: 'another' }), rejection('STORE_MISMATCH'))
  })

  it('does not readmit a removed store', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.run('META.STATE', { nodeId: 'node2', state: 'left' })
    assert.throws(() => meta.join('node2'), rejection('NOT_MEMBER'))
  })

  it('readmits the name of a removed node with a new store and a new replica', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.run('META.STATE', { nodeId: 'node2', state: 'left' })
    const again = meta.join('node2', { storeId: 'another' })
    assert.deepEqual([again.state, again.storeId, again.metaReplica], ['joining', 'another', 11])
    assert.equal(meta.metadata.nodes.length, 2)
  })
})

describe('META.STATE', () => {
  it('never takes a node back to an earlier state', () => {
    const order = ['joining', 'member', 'leaving', 'left'] as const
    fc.assert(
      fc.property(fc.array(fc.constantFrom(...order), { maxLength: 8 }), requested => {
        const meta = new MetaShard().found()
        meta.join('node2')
        let highest = 0
        for (const state of requested) {
          highest = Math.max(highest, order.indexOf(state))
          const response = meta.run<{ state: string }>('META.STATE', { nodeId: 'node2', state })
          assert.equal(response.state, order[highest])
          assert.equal(meta.metadata.nodes[1]!.state, order[highest])
        }
      }),
    )
  })

  it('rejects an unknown node', () => {
    const meta = new MetaShard().found()
    assert.throws(
      () => meta.run('META.STATE', { nodeId: 'node9', state: 'leaving' }),
      rejection('UNKNOWN_NODE'),
    )
  })
})

describe('META.OPEN', () => {
  it('assigns IDs to the new replicas and records the operation', () => {
    const meta = new MetaShard().found().admit('node2', 'node3')
    const operation = meta.open({
      group: 0,
      replaces: 0,
      voters: [{ node: 'node1', replica: 2 }, ...fresh('node2')],
      learners: fresh('node3'),
    })
    assert.deepEqual(operation, {
      id: 1,
      voters: [
        { node: 'node1', replica: 2 },
        { node: 'node2', replica: 12 },
      ],
      learners: [{ node: 'node3', replica: 13 }],
      cause: '',
      openedMs: 0,
    })
    const { shards, nextReplica, nextOperation } = meta.metadata
    assert.deepEqual(shards.get(0), { ...alone(2), operation })
    assert.deepEqual([nextReplica, nextOperation], [14, 2])
  })

  it('opens one operation at a time, so the second of two concurrent plans has no effect', () => {
    const meta = new MetaShard().found().admit('node2', 'node3')
    assert.notEqual(meta.open({ group: 0, replaces: 0, voters: fresh('node2'), learners: [] }), null)
    const before = meta.metadata
    assert.equal(meta.open({ group: 0, replaces: 0, voters: fresh('node3'), learners: [] }), null)
    assert.equal(meta.metadata, before)
  })

  it('does not replace an operation that no longer exists', () => {
    const meta = new MetaShard().found().admit('node2', 'node3')
    const first = meta.open({ group: 0, replaces: 0, voters: fresh('node2'), learners: [] })!
    meta.close(0)
    assert.equal(meta.open({ group: 0, replaces: first.id, voters: fresh('node3'), learners: [] }), null)
  })

  it('opens nothing for an unknown group', () => {
    const meta = new MetaShard().found()
    assert.equal(meta.open({ group: 99, replaces: 0, voters: fresh('node1'), learners: [] }), null)
  })

  it('opens nothing with a removed or unknown node', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.run('META.STATE', { nodeId: 'node2', state: 'left' })
    const before = meta.metadata
    assert.equal(meta.open({ group: 0, replaces: 0, voters: fresh('node2'), learners: [] }), null)
    assert.equal(meta.open({ group: 0, replaces: 0, voters: fresh('node1'), learners: fresh('x') }), null)
    assert.equal(meta.metadata, before)
  })

  it('remembers the nodes that replaced operations were adding, until the close', () => {
    const meta = new MetaShard().found().admit('node2', 'node3')
    const voter = { node: 'node1', replica: 2 }
    const first = meta.open({ group: 0, replaces: 0, voters: [voter], learners: fresh('node2') })!
    const second = meta.open({ group: 0, replaces: first.id, voters: [voter], learners: fresh('node3') })!
    meta.open({ group: 0, replaces: second.id, voters: [voter], learners: [] })
    const former = [voter, { node: 'node2', replica: 12 }, voter, { node: 'node3', replica: 13 }]
    assert.deepEqual(meta.metadata.shards.get(0)!.former, former)
    meta.close(0)
    assert.deepEqual(meta.metadata.shards.get(0)!.former, [])
  })
})

describe('META.CLOSE', () => {
  it('records the configuration that the group has reached, and counts the moves', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.open({ group: 0, replaces: 0, voters: [{ node: 'node1', replica: 2 }], learners: fresh('node2') })
    meta.close(0, 17)
    const { shards, movesDone } = meta.metadata
    assert.deepEqual(shards.get(0), {
      ...alone(2),
      learners: [{ node: 'node2', replica: 11 }],
      index: 17,
    })
    assert.equal(movesDone, 1)
  })

  it('counts no move for the meta shard', () => {
    const meta = new MetaShard().found().admit('node2')
    const [voters, learners] = [[{ node: 'node1', replica: 1 }], [{ node: 'node2', replica: 10 }]]
    meta.open({ group: metaGroup, replaces: 0, voters, learners })
    meta.close(metaGroup)
    assert.equal(meta.metadata.movesDone, 0)
  })

  it('closes only the operation that it names', () => {
    const meta = new MetaShard().found().admit('node2')
    const first = meta.open({ group: 0, replaces: 0, voters: fresh('node2'), learners: [] })!
    meta.open({ group: 0, replaces: first.id, voters: fresh('node1'), learners: [] })
    const before = meta.metadata
    meta.run('META.CLOSE', { group: 0, operation: first.id, voters: [], learners: [], index: 9 })
    assert.equal(meta.metadata, before)
  })
})

describe('the initial membership of a group', () => {
  it('stays in its record, however its replicas change', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.open({ group: 0, replaces: 0, voters: fresh('node2'), learners: [] })
    meta.close(0)
    const { birth, voters } = meta.metadata.shards.get(0)!
    assert.deepEqual([birth, voters], [{ replica: 2, node: 'node1' }, [{ replica: 11, node: 'node2' }]])
  })
})

describe('META.PAUSE', () => {
  it('pauses and resumes, and is idempotent', () => {
    const meta = new MetaShard().found()
    meta.run('META.PAUSE', { isPaused: true })
    const { isPaused, epoch } = meta.metadata
    assert.deepEqual([isPaused, epoch], [true, 2])
    meta.run('META.PAUSE', { isPaused: true })
    assert.equal(meta.metadata.epoch, 2)
    meta.run('META.PAUSE', { isPaused: false })
    assert.equal(meta.metadata.isPaused, false)
  })
})

describe('a replica', () => {
  const voter = { node: 'node1', replica: 2 }

  it('is in its group while a record or an operation names it', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.open({ group: 0, replaces: 0, voters: [voter], learners: fresh('node2') })
    assert.equal(isOut(meta.metadata, 0, 2), false, 'the record names it')
    assert.equal(isOut(meta.metadata, 0, 11), false, 'the operation names it')
    assert.equal(isOut(meta.metadata, 1, 2), true, 'it is not of that group')
    const { metadata } = meta
    const groups = [1, 2, 11, metadata.nextReplica].map(replica => groupNaming(metadata, replica))
    assert.deepEqual(groups, [metaGroup, 0, 0, null])
  })

  it('that a forced meta shard may have forgotten is removed only after the next close', () => {
    for (const level of [6, 7]) {
      const meta = new MetaShard().found()
      meta.level = level
      const { nextReplica: forgotten, shards } = meta.metadata
      const { voters } = shards.get(metaGroup)!
      meta.run('META.REPORT', { group: metaGroup, voters, learners: [], index: 9, forcedAt: 5 })
      assert.equal(meta.join('node2').metaReplica === forgotten, level === 6)
      assert.equal(isOut(meta.metadata, 0, forgotten), level === 6)
      assert.equal(groupNaming(meta.metadata, forgotten), null)
      meta.open({ group: 0, replaces: 0, voters: [voter], learners: [] })
      meta.close(0)
      assert.equal(isOut(meta.metadata, 0, forgotten), true)
    }
  })

  it('of a replaced operation is removed only after the next close', () => {
    const meta = new MetaShard().found().admit('node2')
    const first = meta.open({ group: 0, replaces: 0, voters: [voter], learners: fresh('node2') })!
    meta.open({ group: 0, replaces: first.id, voters: [voter], learners: [] })
    assert.equal(isOut(meta.metadata, 0, 11), false, 'the shard may have taken it in')
    meta.close(0)
    assert.equal(isOut(meta.metadata, 0, 11), true)
  })

  it('that was moved away is removed after the close', () => {
    const meta = new MetaShard().found().admit('node2')
    meta.open({ group: 0, replaces: 0, voters: fresh('node2'), learners: [] })
    assert.equal(isOut(meta.metadata, 0, 2), false)
    meta.close(0)
    assert.equal(isOut(meta.metadata, 0, 2), true)
  })

  it('with an ID that has not been issued yet is not reported as removed, because the metadata is behind', () => {
    const meta = new MetaShard().found()
    assert.equal(isOut(meta.metadata, 0, meta.metadata.nextReplica), false)
    assert.equal(isOut(meta.metadata, 0, 1_000_000), false)
  })

  it('of an unknown group is not reported as removed', () => {
    assert.equal(isOut(new MetaShard().found().metadata, 99, 2), false)
  })
})

describe('a replica ID', () => {
  it('is never issued twice, for any sequence of requests', () => {
    const node = fc.constantFrom('node1', 'node2', 'node3', 'node4')
    const requested = fc.oneof(
      fc.record({ kind: fc.constant('join' as const), node, store: fc.nat(2) }),
      fc.record({ kind: fc.constant('left' as const), node }),
      fc.record({ kind: fc.constant('open' as const), group: fc.nat(2), nodes: fc.uniqueArray(node) }),
      fc.record({ kind: fc.constant('close' as const), group: fc.nat(2) }),
    )
    fc.assert(
      fc.property(fc.array(requested, { maxLength: 30 }), requests => {
        const meta = new MetaShard().found({ settings: { ...settings, shardCount: 4 } })
        const given = new Map<number, string>(
          [...meta.metadata.shards].flatMap(([group, { voters }]) =>
            voters.map(({ replica, node: on }) => [replica, `${group} ${on}`] as const),
          ),
        )
        const note = (replica: number, owner: string) => {
          assert.ok((given.get(replica) ?? owner) === owner, `${replica}: ${given.get(replica)} and ${owner}`)
          given.set(replica, owner)
        }
        for (const request of requests) {
          if (request.kind === 'join') {
            const join = joinRequest(request.node, { storeId: `${request.node}-${request.store}` })
            if (request.node !== 'node1') meta.apply('META.JOIN', join)
          } else if (request.kind === 'left') {
            if (request.node !== 'node1') meta.apply('META.STATE', { nodeId: request.node, state: 'left' })
          } else if (request.kind === 'open') {
            const { group, nodes } = request
            const replaces = meta.metadata.shards.get(group)!.operation?.id ?? 0
            const operation = meta.open({ group, replaces, voters: fresh(...nodes), learners: [] })
            for (const { replica, node: on } of operation?.voters ?? []) note(replica, `${group} ${on}`)
          } else if (meta.metadata.shards.get(request.group)!.operation !== null) {
            meta.close(request.group)
          }
          for (const { nodeId, storeId, metaReplica } of meta.metadata.nodes)
            if (nodeId !== 'node1') note(metaReplica, `${metaGroup} ${nodeId} ${storeId}`)
          assert.ok(Math.max(...given.keys()) < meta.metadata.nextReplica)
        }
      }),
      { numRuns: 200 },
    )
  })
})

describe('the cluster metadata reader', () => {
  it('returns null before bootstrap', () => {
    assert.equal(
      new MetadataReader().read(() => undefined),
      null,
    )
  })

  it('returns the same object while nothing changes', () => {
    const meta = new MetaShard().found()
    assert.equal(meta.metadata, meta.metadata)
  })

  it('returns a new object after each change, and reuses unchanged records', () => {
    const rows = new Map<string, Uint8Array>()
    const reader = new MetadataReader()
    const put = (key: string, row: unknown) => rows.set(key, fromUtf8(JSON.stringify(row)))
    const read = () => reader.read(key => rows.get(Buffer.from(key).toString()))!
    const cluster = { clusterId: 'c1', settings: { ...settings, shardCount: 2 }, epoch: 1 }
    put('cluster', cluster)
    put('shard:0', alone(2))
    put('shard:1', alone(3))
    const first = read()
    put('cluster', { ...cluster, epoch: 2 })
    put('shard:1', alone(7))
    const second = read()
    assert.equal(second.shards.get(0), first.shards.get(0))
    assert.deepEqual(second.shards.get(1), alone(7))
    assert.deepEqual(first.shards.get(1), alone(3), 'what was read before stays as it was')
  })
})

describe('META.UNFIT', () => {
  const unfitOf = (meta: MetaShard, group: number) => meta.metadata.shards.get(group)!.unfit

  it('marks a member of the group once, and never marks a non-member', () => {
    const meta = new MetaShard().found()
    const { replica } = meta.metadata.shards.get(0)!.voters[0]!
    meta.run('META.UNFIT', { group: 0, replica })
    const before = meta.metadata
    meta.run('META.UNFIT', { group: 0, replica })
    assert.deepEqual(meta.run('META.UNFIT', { group: 0, replica: 999 }), { metaReplica: null })
    assert.equal(meta.metadata, before)
    assert.deepEqual(unfitOf(meta, 0), [replica])
  })

  it('gives a node a new replica of the meta shard, and the same one on every retry', () => {
    const meta = new MetaShard().found().admit('node2')
    const { metaReplica: old } = meta.metadata.nodes[0]!
    const response = meta.run<{ metaReplica: number }>('META.UNFIT', { group: metaGroup, replica: old })
    assert.notEqual(response.metaReplica, old)
    assert.deepEqual(meta.run('META.UNFIT', { group: metaGroup, replica: old }), response)
    assert.equal(meta.metadata.nodes[0]!.metaReplica, response.metaReplica)
  })

  it('is cleared when the operation that removes the replica closes', () => {
    const meta = new MetaShard().found().admit('node2')
    const old = meta.metadata.shards.get(0)!.voters[0]!
    meta.run('META.UNFIT', { group: 0, replica: old.replica })
    const { operation } = meta.run<{
      operation: { id: number; voters: { replica: number; node: string }[] }
    }>('META.OPEN', { group: 0, replaces: 0, voters: fresh('node1'), learners: [] })
    meta.run('META.CLOSE', { group: 0, operation: operation.id, voters: [old], learners: [], index: 2 })
    assert.deepEqual(unfitOf(meta, 0), [old.replica])
    const again = meta.run<{ operation: typeof operation }>('META.OPEN', {
      group: 0,
      replaces: 0,
      voters: fresh('node1'),
      learners: [],
    }).operation
    const { voters } = again
    meta.run('META.CLOSE', { group: 0, operation: again.id, voters, learners: [], index: 3 })
    assert.deepEqual(unfitOf(meta, 0), [])
  })
})

describe('META.REPLACE', () => {
  it("releases a node's replicas and accepts the next store under its name, but never the lost one", () => {
    const meta = new MetaShard().found()
    const old = meta.metadata.nodes[0]!
    meta.run('META.REPLACE', { nodeId: 'node1' })
    for (const { voters, unfit } of meta.metadata.shards.values())
      assert.deepEqual(
        unfit,
        voters.map(({ replica }) => replica),
      )
    assert.throws(() => meta.join('node1'), rejection('STORE_MISMATCH'))
    const back = meta.join('node1', { storeId: 'another' })
    assert.deepEqual([back.state, back.storeId], ['member', 'another'])
    assert.notEqual(back.metaReplica, old.metaReplica)
    assert.throws(() => meta.join('node1', { storeId: 'a third' }), rejection('STORE_MISMATCH'))
  })

  it('changes nothing if it arrives after the node has returned with another store', () => {
    const meta = new MetaShard().found()
    const request = { nodeId: 'node1', storeId: meta.metadata.nodes[0]!.storeId }
    meta.run('META.REPLACE', request)
    meta.join('node1', { storeId: 'another' })
    const before = meta.metadata
    meta.run('META.REPLACE', request)
    assert.equal(meta.metadata, before)
  })

  it('is idempotent, and rejects an unknown node', () => {
    const meta = new MetaShard().found()
    meta.run('META.REPLACE', { nodeId: 'node1' })
    const before = meta.metadata
    meta.run('META.REPLACE', { nodeId: 'node1' })
    assert.equal(meta.metadata, before)
    assert.throws(() => meta.run('META.REPLACE', { nodeId: 'node9' }), rejection('UNKNOWN_NODE'))
  })
})

describe('an invalid request', () => {
  const commands = ['FOUND', 'JOIN', 'STATE', 'OPEN', 'CLOSE', 'REPORT', 'UNFIT', 'REPLACE', 'PAUSE']
  const fields = [
    'group',
    'replica',
    'nodeId',
    'state',
    'voters',
    'learners',
    'index',
    'operation',
    'expected',
  ]

  it('is rejected identically by every replica and changes nothing', () => {
    const meta = new MetaShard().found().admit('node2')
    const before = meta.metadata
    const garbage = fc.oneof(
      fc.jsonValue(),
      fc.dictionary(fc.constantFrom(...fields), fc.oneof(fc.jsonValue(), fc.array(fc.jsonValue()))),
    )
    fc.assert(
      fc.property(fc.constantFrom(...commands), garbage, (command, request) => {
        const applied = meta.apply(`META.${command}`, request)
        if (command === 'FOUND' && applied.kind === 'replies') return
        if (applied.kind === 'rejected')
          assert.ok(['INVALID_ARGUMENT', 'UNKNOWN_NODE'].includes(applied.error.code), applied.error.code)
      }),
      { numRuns: 3_000 },
    )
    assert.deepEqual(meta.metadata, before)
  })
})
