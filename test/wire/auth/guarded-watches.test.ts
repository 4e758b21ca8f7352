import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { Service } from '../../../src/cluster/node/service.ts'
import type { OpenWatch } from '../../../src/cluster/node/watch/ports.ts'
import { checksOf } from '../../../src/wire/auth/checks.ts'
import type { Guard } from '../../../src/wire/auth/guard.ts'
import { guardedGeoWatches, guardedWatches } from '../../../src/wire/auth/guarded-watches.ts'
import { clientRights, noRights } from '../../../src/wire/auth/rules/rights.ts'

const name = Buffer.from('k')

for (const kind of ['keys', 'geo objects'] as const) {
  /** Guards a watch that is idle at once, as a closed one is. */
  const open = async () => {
    const state = { rights: clientRights, waitsMs: [] as number[] }
    const guard: Partial<Guard> = {
      rights: () => state.rights,
      caller: 'u',
      auditStream: null,
      onDenied: () => {},
    }
    const checks = checksOf({} as Service, guard as Guard)
    const idle: OpenWatch = {
      cursor: new Map(),
      async next(_, waitMs) {
        assert.ok(state.waitsMs.push(waitMs) < 10, 'the guard polls a closed watch')
        return { kind: 'idle' }
      },
      close() {},
    }
    const service = { open: async () => idle }
    const watch = await (kind === 'keys'
      ? guardedWatches(service, checks).open({ key: name, prefix: null, from: null })
      : guardedGeoWatches(service, checks).open({ namespace: name, area: [], from: null }))
    return { state, watch }
  }

  it(`a closed watch of ${kind} returns to its caller at once`, async () => {
    const { state, watch } = await open()
    watch.close()
    assert.deepEqual(await watch.next(1, 60_000), { kind: 'idle' })
    assert.equal(state.waitsMs.length, 1)
  })

  it(`a watch of ${kind} waits at most a second before it checks its right again`, async () => {
    const { state, watch } = await open()
    await watch.next(1, 60_000)
    assert.deepEqual(state.waitsMs, [1_000])
    state.rights = noRights
    await assert.rejects(watch.next(1, 60_000), { code: 'DENIED' })
  })
}
