/** Clients fill all disks, and the operator applies one of the remedies in docs/operations/disk-space.md. */

import { deepStrictEqual, equal } from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import kafkajs from 'kafkajs'
import { fetchStatus } from '../../../src/tools/cli/core/calls.ts'
import { eventually, Fault } from '../fault.ts'
import type { Shape, Site } from '../site.ts'
import type { Operation, World } from '../world.ts'
import { addNode, settled } from './cluster.ts'

const volumeBytes = 96 * 2 ** 20
export const smallVolumes: Shape = {
  nodes: 3,
  shardCount: 4,
  volumeBytes,
  settings: { disk_reserve: '16MiB', journal_budget: '64MiB' },
}

/** One per shard. The model does not know them. */
const databases = [4, 5, 6, 7]
const stream = 'ballast'
const compaction = [
  { name: 'cleanup.policy', value: 'compact' },
  { name: 'min.compaction.lag.ms', value: '1000' },
]
const value = randomBytes(64 * 1024).toString('hex')
/** The journal gives way when the disks first fill up. They are full for good once writes have failed for this long. */
const rejectedMs = 5_000

const disksOf = async (site: Site) =>
  (await fetchStatus(site.node(site.addresses[0]!))).nodes.map(({ disk }) => disk || 'ok')

/** Returns the number of writes. `write` is repeated with the same number until it succeeds. */
async function fill({ note }: World, write: (count: number) => Promise<unknown>): Promise<number> {
  for (let count = 0; count * value.length < volumeBytes; count++) {
    const untilMs = performance.now() + rejectedMs
    const isFull = await eventually('a write gets neither a result nor DISK_FULL', () =>
      write(count).then(
        () => false,
        error => (/DISK_FULL/.test(error.message) && performance.now() > untilMs) || Promise.reject(error),
      ),
    )
    if (!isFull) continue
    note(`the disks are full after ${count} writes`)
    return count
  }
  throw new Fault('writes are never rejected', `the volumes have ${volumeBytes} bytes`)
}

async function onKey({ site }: World, key: number, command: string, ...args: string[]): Promise<unknown> {
  const redis = await site.redis('operator', databases[key % databases.length]!)
  return redis.call(command, `ballast${key}`, ...args)
}

async function recovered(world: World): Promise<void> {
  await eventually('a disk stays full', async () =>
    deepStrictEqual(new Set(await disksOf(world.site)), new Set(['ok'])),
  )
  for (const key of databases.keys())
    await eventually('writes do not resume', () => onKey(world, key, 'SET', ''))
  await settled(world.site)
}

const withKeys = (remedy: (world: World, count: number) => Promise<unknown>): Pick<Operation, 'run'> => ({
  async run(world) {
    await remedy(world, await fill(world, key => onKey(world, key, 'SET', value)))
    await recovered(world)
  },
})

const onEachKey = (command: string, ...args: string[]) =>
  withKeys(async (world, count) => {
    world.note(`${command} each key`)
    for (let key = 0; key < count; key++) equal(await onKey(world, key, command, ...args), 1)
  })

const withRecords = (remedy: (world: World) => Promise<unknown>): Pick<Operation, 'run'> => ({
  async run(world) {
    await world.run(`stream create ${stream}`)
    const client = (await world.site.native()).with({ timeout: 2_000 })
    await fill(world, count => client.produce(stream, [{ key: `k${count % 3}`, value }]))
    await world.run(`consume ${stream} --group ${stream} --max 1`)
    await remedy(world)
    await recovered(world)
    await world.run(`stream delete ${stream}`, { mayFail: /no such stream/ })
  },
})

export const diskOperations: Readonly<Record<string, Pick<Operation, 'run'>>> = {
  'full-add-node': withKeys(async world => {
    await world.run(`backup ${world.newLocation('backup')} --full-speed`)
    await addNode(world)
  }),
  'full-delete': onEachKey('DEL'),
  'full-expire': onEachKey('EXPIRE', '1'),
  'full-enlarge': withKeys(async ({ site }) => {
    for (const { volume } of site.members) volume!.resize(2 * volumeBytes)
  }),
  'full-retention': withRecords(world => world.run(`stream change ${stream} --retention 1s`)),
  'full-compact': withRecords(world =>
    world.kafka('alterConfigs', {
      validateOnly: false,
      resources: [{ type: kafkajs.ConfigResourceTypes.TOPIC, name: stream, configEntries: compaction }],
    }),
  ),
  'full-delete-stream': withRecords(world => world.run(`stream delete ${stream}`)),
}
