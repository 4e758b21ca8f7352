import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Client } from './cluster-client.ts'
import { Load } from './cluster-load.ts'

describe('a load whose writes fail', () => {
  it('rejects those who wait for more writes, before and after the failure', async () => {
    const session = { retried: 0, write: () => Promise.reject(new Error('DISK_FULL')) }
    const client = { session: () => session } as unknown as Client
    const load = new Load(client, { prefix: 'key', keys: 1, writers: 1, readers: 0, pick: () => '' })
    load.start()
    await assert.rejects(load.writesMore(1), /DISK_FULL/)
    await assert.rejects(load.writesMore(1), /DISK_FULL/)
  })
})
