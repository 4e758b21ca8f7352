import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { AdminService } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import type { NewEvent } from '../../../src/cluster/node/event-log/ports.ts'
import { adminCalls } from '../../../src/wire/admin/calls.ts'
import { placementCalls } from '../../../src/wire/admin/placement.ts'
import type { Guard } from '../../../src/wire/auth/guard.ts'
import { guardedPrincipal, rejectedPrincipal, trustedPrincipal } from '../../../src/wire/auth/principal.ts'
import { allRights, clientRights, type Rights } from '../../../src/wire/auth/rules/rights.ts'
import { FakePeerService, FakeService } from '../grpc/fake-service.ts'

function setUp() {
  const fake = new FakeService()
  const [touched, audit, events] = [[] as unknown[], [] as string[], [] as NewEvent[]]
  fake.eventLog.record = async event => void events.push(event)
  const service = new Proxy(fake, { get: (target, name) => touched.push(name) && Reflect.get(target, name) })
  const node = { service, peerService: new FakePeerService(), actor: 'ada' }
  const withRights = (rights: Rights) => {
    const guard: Guard = {
      caller: 'ada',
      rights: () => rights,
      changed: () => new AbortController().signal,
      auditStream: null,
      onDenied() {},
      onAdministered: (what, error) => audit.push(error === null ? what : `${what} failed`),
    }
    return guardedPrincipal(node, guard, 'ada', 'ada')
  }
  return { fake, node, touched, audit, events, withRights }
}

const except = (denied: string): Rights => ({
  ...allRights,
  may: (action, object) => `${action} ${object}` !== denied,
})

describe('administrative calls', () => {
  it('define every RPC, and only those that change nothing are open to readers', () => {
    assert.deepEqual(adminCalls.map(([name]) => name).sort(), Object.keys(AdminService).sort())
    for (const [name, { need, event, routes = [] }] of adminCalls) {
      if (need === 'admin') continue
      assert.equal(need, 'status', name)
      assert.ok(event === undefined && routes.every(({ method }) => method === 'GET'), name)
    }
  })

  it('reject a caller without the right before they touch the node', async () => {
    const { node, touched, withRights } = setUp()
    const certificate = { name: 'app', user: 'app', node: null, isAdmin: false }
    const strangers = [
      withRights(clientRights),
      trustedPrincipal(node, certificate),
      rejectedPrincipal(node, new RoundhouseError('UNAUTHENTICATED', { why: 'unknown' })),
    ]
    const [reader, blind] = [withRights(except('admin cluster')), withRights(except('read key:*'))]
    touched.length = 0
    for (const [name, call] of adminCalls) {
      const callers = [...strangers, ...(call.need === 'admin' ? [reader] : [])]
      if (['cut', 'copyShard', 'readCopy', 'dropCopy', 'openArchive', 'readLogs'].includes(name))
        callers.push(blind)
      for (const caller of callers)
        await assert.rejects(caller.administer(call, {}), { code: /^(DENIED|UNAUTHENTICATED)$/ }, name)
    }
    assert.deepEqual(touched, [])
  })

  it('are the only way from a restricted caller to the administration of the node', () => {
    const { service } = setUp().withRights(allRights)
    for (const name of [
      'administration',
      'placement',
      'eventLog',
      'metrics',
      'copies',
      'images',
      'archives',
      'slowCalls',
      'top',
    ])
      assert.ok(!(name in service), name)
  })

  it('are audited whatever their outcome, and recorded as events unless they had no effect', async () => {
    const { fake, audit, events, withRights } = setUp()
    const unpin = (all: boolean) =>
      withRights(allRights).administer(placementCalls.unpinShard, { shardId: 3, all })
    await unpin(false)
    await assert.rejects(unpin(true), { code: 'INVALID_ARGUMENT' })
    fake.placement.unpin = () =>
      Promise.reject(new RoundhouseError('DEADLINE', { afterMs: 5, what: 'META.UNPIN' }))
    await assert.rejects(unpin(false), { code: 'DEADLINE' })
    assert.deepEqual(audit, ['unpin shard 3', 'unpin all shards failed', 'unpin shard 3 failed'])
    assert.deepEqual(
      events.map(({ message, cause, actor }) => `${actor}: ${message}, ${cause}`),
      [
        'ada: shard 3 was unpinned, requested by ada',
        'ada: shard 3 was unpinned, requested by ada, but the call failed with DEADLINE and may have had no effect',
      ],
    )
  })
})
