import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { ProducerService } from '../../../src/cluster/node/producers/coordinator.ts'
import type { Service } from '../../../src/cluster/node/service.ts'
import { checksOf } from '../../../src/wire/auth/checks.ts'
import type { Guard } from '../../../src/wire/auth/guard.ts'
import { guardedProducers } from '../../../src/wire/auth/guarded-producers.ts'
import {
  type Action,
  clientRights,
  noRights,
  type Rights,
  rightsFrom,
} from '../../../src/wire/auth/rules/rights.ts'

const only = (action: Action, object: string) => rightsFrom([{ action, object }])

function init(rights: Rights) {
  const guard: Partial<Guard> = { rights: () => rights, caller: 'u', auditStream: null, onDenied: () => {} }
  const producers: Partial<ProducerService> = { init: async ({ id }) => ({ id, producerId: 1, epoch: 0 }) }
  const checks = checksOf({} as Service, guard as Guard)
  return guardedProducers(producers as ProducerService, checks, 'u').init({ id: 'p', timeoutMs: 1 })
}

it('only a user of streams or an administrator may take a transactional ID', async () => {
  for (const rights of [noRights, only('read', 'cluster'), only('write', 'key:*')])
    await assert.rejects(init(rights), { code: 'DENIED' })
  for (const rights of [
    clientRights,
    only('produce', 'stream:a'),
    only('consume', 'stream:a'),
    only('admin', 'cluster'),
  ])
    assert.equal((await init(rights)).id, 'p')
})
