import assert from 'node:assert/strict'
import { after, before, beforeEach, describe, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { CommandClient } from '../../../src/base/api/command-service.ts'
import { AtomicRequest, ClusterNodeClient, CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'

type Words = readonly [command: string, key: string, ...args: string[]]

describe("GOKV's forms of commands", () => {
  let cluster: SharedCluster
  let client: Client
  before(async () => {
    cluster = await sharedCluster({ nodes: 1 })
    client = await connect(cluster.addresses[0]!)
  })
  after(async () => {
    await client?.close()
  })
  beforeEach(async () => {
    await client.del('hash', 'list')
    await client.hset('hash', { a: '1', b: '2' })
    await client.rpush('list', 'a', 'b', 'c')
  })

  const requestOf = ([command, key, ...args]: Words) =>
    CommandRequest.fromPartial({ command, key, args: args.map(arg => Buffer.from(arg)) })
  const grpc = (Stub: typeof ClusterNodeClient, isAtomic: boolean) => (words: Words) =>
    new Promise<void>((resolve, reject) => {
      const node = new Stub(cluster.addresses[0]!, credentials.createInsecure())
      const done = (error: Error | null) => {
        node.close()
        return error === null ? resolve() : reject(error)
      }
      const value = requestOf(words)
      const operations = [{ operation: { $case: 'command', value } }] as const
      if (isAtomic) node.atomic(AtomicRequest.fromPartial({ operations: [...operations] }), done)
      else node.runCommand(value, done)
    })
  const post = async (path: string, body: object) => {
    const response = await fetch(`http://${cluster.addresses[0]}${path}`, {
      method: 'POST',
      body: JSON.stringify(body),
    })
    if (!response.ok) throw new Error(await response.text())
  }
  const nested = (outer: string, [command, ...args]: Words): Words => [
    outer,
    args[0],
    command,
    String(args.length),
    ...args,
  ]
  const senders: Record<string, (words: Words) => Promise<unknown>> = {
    'client.run': words => client.run(...words),
    'client.atomic': words => client.atomic([['SET', 'other', 'v'], [...words]]),
    'ATOMIC as a command': words => client.run(...nested('ATOMIC', words)),
    'KEY.EXEC over HTTP': words => post('/command', { command: nested('KEY.EXEC', words) }),
    'POST /command': command => post('/command', { command }),
    'POST /atomic': words => post('/atomic', { operations: [['SET', 'other', 'v'], words] }),
    'roundhouse.v1.ClusterNode/RunCommand': grpc(CommandClient, false),
    'roundhouse.v1.ClusterNode/Atomic': grpc(CommandClient, true),
  }
  const forms: readonly (readonly [Words, RegExp])[] = [
    [['HDEL', 'hash'], /wrong number of arguments.*HDEL key field/],
    [['hdel', 'hash'], /wrong number of arguments/],
    [['HSET', 'hash', 'a', 'Pixel', '8'], /wrong number of arguments/],
    [['HSET', 'hash', 'a', 'two', 'words'], /wrong number of arguments/],
    [['HGET', 'hash', 'a', 'b'], /wrong number of arguments/],
    [['LSET', 'list', '1.5', 'x'], /not an integer/],
    [['LSET', 'list', '01', 'x'], /not an integer/],
    [['LSET', 'list', 'x'], /wrong number of arguments/],
    [['LSET', 'list', '0', 'two', 'words'], /wrong number of arguments/],
  ]
  const state = async () => [(await client.hvals('hash')).join(), (await client.lrange('list', 0, -1)).join()]

  for (const [name, send] of Object.entries(senders))
    it(`are rejected by ${name}`, async () => {
      for (const [words, error] of forms) await assert.rejects(send(words), error, words.join(' '))
      assert.deepEqual(await state(), ['1,2', 'a,b,c'])
    })

  for (const isAtomic of [false, true])
    it(`are accepted by clusterpb.ClusterNode/${isAtomic ? 'Atomic' : 'RunCommand'}`, async () => {
      const send = grpc(ClusterNodeClient, isAtomic)
      await send(['HSET', 'hash', 'a', '3', '60'])
      assert.deepEqual(await state(), ['3,2', 'a,b,c'])
      await send(['HDEL', 'hash'])
      await send(['LSET', 'list', 'x', 'y'])
      assert.deepEqual(await state(), ['', 'x,y'])
    })
})
