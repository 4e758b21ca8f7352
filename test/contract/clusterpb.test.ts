import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { Client, credentials, type ServiceError } from '@grpc/grpc-js'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { CallResult } from '../../src/cluster/node/ports.ts'
import { type Harness, startServer } from '../wire/grpc/harness.ts'

/**
 * The wire format of the legacy clients. The bytes are spelled out here, so that a change to a .proto file cannot pass
 * by changing both sides.
 */
describe('clusterpb.ClusterNode, as its original clients use it,', () => {
  let h: Harness
  let client: Client
  before(async () => {
    h = await startServer()
    client = new Client(h.address, credentials.createInsecure())
  })
  after(async () => {
    client.close()
    await h.close()
  })

  const raw = (bytes: Buffer) => bytes
  const send = (method: string, hex: string) =>
    new Promise<string>((resolve, reject) => {
      const done = (error: ServiceError | null, response?: Buffer) =>
        error === null ? resolve(response!.toString('hex')) : reject(error)
      const request = Buffer.from(hex.replaceAll(' ', ''), 'hex')
      client.makeUnaryRequest(`/clusterpb.ClusterNode/${method}`, raw, raw, request, done)
    })

  // command (1) = HSET, key (2) = h, args (3) = f, v
  const request = '0a04 48534554 1201 68 1a01 66 1a01 76'

  it('reads command, key and args from fields 1, 2 and 3', async () => {
    await send('RunCommand', request)
    const { command, args } = h.service.calls.at(-1)!
    assert.deepEqual([command, args.map(each => Buffer.from(each).toString())], ['HSET', ['h', 'f', 'v']])
  })

  const replies: [string, CallResult['reply'], string][] = [
    ['a missing value as nothing', { kind: 'nil' }, ''],
    ['a value in field 2', { kind: 'value', value: fromUtf8('ab') }, '12026162'],
    ['an empty value in field 2', { kind: 'value', value: fromUtf8('') }, '1200'],
    ['success in field 3', { kind: 'success', success: true }, '1801'],
    ['failure in field 3', { kind: 'success', success: false }, '1800'],
    ['a count in field 4', { kind: 'count', count: 300 }, '20ac02'],
    ['a negative count in ten bytes', { kind: 'count', count: -1 }, '20ffffffffffffffffff01'],
    [
      'a list in field 5, of keys (1) and values (2)',
      { kind: 'list', items: [{ key: fromUtf8('k'), value: fromUtf8('v') }, { value: fromUtf8('') }] },
      '2a0c 0a06 0a016b 120176 0a02 1200',
    ],
  ]
  for (const [description, reply, hex] of replies) {
    it(`returns ${description}`, async () => {
      h.service.onExecute = async () => ({ reply, revision: 7, lagMs: 0 })
      // revision (21) is unknown to those clients.
      assert.equal(await send('RunCommand', request), `${hex.replaceAll(' ', '')}a80107`)
    })
  }

  it('accepts a heartbeat with node_id (1), node_addr (2), alive (3) and last_seen (4), and returns peers in field 1', async () => {
    const node = '0a02 6e37 1203 783a31 1801 2005'
    h.service.view = []
    const response = await send('Heartbeat', `0a0d ${node} 120d ${node}`)
    // cluster_id (16) and wall_ms (17) are unknown to those clients.
    assert.match(response, /^82010263318801/)
  })
})
