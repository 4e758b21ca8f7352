/** Operations on streams and consumer groups, through the subcommands and through Kafka's admin API. */

import { setTimeout as sleep } from 'node:timers/promises'
import { StreamsClient } from '../../../src/base/gen/roundhouse/v1/streams.ts'
import type { Dice } from '../dice.ts'
import { Fault } from '../fault.ts'
import { newStream } from '../model.ts'
import {
  emptyPartition,
  groupNames,
  kafkaTopic,
  type Partition,
  type Settings,
  streamNames,
} from '../state.ts'
import type { Operation, World } from '../world.ts'

/** The shortest time of retention and compaction. */
const secondMs = 1_000
const dayMs = 86_400_000
const topicResource = 2

function someSettings(dice: Dice): Omit<Settings, 'partitioner'> {
  return {
    compression: dice.pick(['producer', 'producer', 'gzip', 'snappy']),
    retentionMs: dice.pick([null, null, null, null, dayMs, secondMs]),
    compactAfterMs: dice.pick([null, null, secondMs]),
    messageBytesMax: dice.pick([null, '500000']),
  }
}

function configEntriesOf({
  compression,
  retentionMs,
  compactAfterMs,
  messageBytesMax,
}: Omit<Settings, 'partitioner'>) {
  const configs = {
    'cleanup.policy':
      compactAfterMs === null ? 'delete' : retentionMs === null ? 'compact' : 'compact,delete',
    'min.compaction.lag.ms': compactAfterMs,
    'retention.ms': retentionMs,
    'compression.type': compression,
    'max.message.bytes': messageBytesMax,
  }
  return Object.entries(configs).flatMap(([name, value]) =>
    value === null ? [] : [{ name, value: String(value) }],
  )
}

const flagsOf = ({ retentionMs, compression }: Pick<Settings, 'retentionMs' | 'compression'>) =>
  `--retention ${retentionMs === null ? 'none' : `${retentionMs}ms`} --compression ${compression}`

async function create(world: World, dice: Dice, name: string): Promise<void> {
  const [partitions, settings, partitioner] = [
    1 + dice.below(3),
    someSettings(dice),
    dice.pick(['xxhash64', 'murmur2']),
  ]
  const exists = world.model.state.streams.has(name)
  const mayExist = exists || (name === kafkaTopic && world.clients.areRunning)
  let created = newStream(partitions, { ...settings, partitioner: 'murmur2' })
  let isCreated: unknown
  if (dice.chance(0.5)) {
    const topics = [{ topic: name, numPartitions: partitions, configEntries: configEntriesOf(settings) }]
    isCreated = await world.kafka('createTopics', { topics, waitForLeaders: false })
  } else {
    const compaction = settings.compactAfterMs === null ? '' : `--compact-after ${settings.compactAfterMs}ms`
    const line = `stream create ${name} -p ${partitions} --partitioner ${partitioner} ${flagsOf(settings)} ${compaction}`
    isCreated = (await world.run(line, { mayFail: /exists/ })).status === 0
    created = newStream(partitions, { ...settings, partitioner, messageBytesMax: null })
  }
  if (isCreated && exists) throw new Fault('a stream was created twice', name)
  // If the stream is reported to exist although it cannot, an attempt with an unknown outcome has created it.
  if (isCreated || !mayExist) world.model.changeStream(name, () => [created])
}

async function remove(world: World, dice: Dice, name: string): Promise<void> {
  if (await world.isForbidden('delete-stream', `stream delete ${name}`)) return
  if (dice.chance(0.5)) await world.kafka('deleteTopics', { topics: [name] })
  else await world.run(`stream delete ${name}`, { ifRepeated: /no stream/ })
  world.model.deleteStream(name)
}

/** Kafka's protocol cannot force the compaction of a stream that has gained partitions. */
async function compactIfGrown(world: World, name: string, compactAfterMs: number): Promise<void> {
  const { site, model } = world
  const node = site.node(site.members.find(each => each.isRunning)!.address)
  const { stream } = await node.call('read', StreamsClient, each => each.describe, { name })
  if (stream!.firstPartitions === undefined) return
  world.note(`force the compaction of ${name}`)
  const request = { name, compactAfterMs: BigInt(compactAfterMs), force: true }
  await node.call('write', StreamsClient, each => each.change, request)
  model.alter(name, { compactAfterMs })
}

async function alterConfigs(
  world: World,
  name: string,
  settings: Omit<Settings, 'partitioner'>,
): Promise<void> {
  if (settings.compactAfterMs !== null) await compactIfGrown(world, name, settings.compactAfterMs)
  const resources = [{ type: topicResource, name, configEntries: configEntriesOf(settings) }]
  await world.kafka('alterConfigs', { validateOnly: false, resources })
  world.model.alter(name, settings)
}

function changePartitions(
  world: World,
  name: string,
  change: (all: readonly Partition[]) => readonly Partition[],
): void {
  world.model.changeStream(name, stream => [stream && { ...stream, partitions: change(stream.partitions) }])
}

export const streamOperations: Readonly<Record<string, Operation>> = {
  create: {
    weight: 3,
    run(world, dice) {
      const isWanted = (name: string) => !world.model.state.streams.has(name)
      return create(world, dice, dice.pickWhere(streamNames, isWanted) ?? kafkaTopic)
    },
  },

  delete: {
    weight: 2,
    async run(world, dice) {
      const stream = world.someStream(dice)
      if (stream !== undefined) await remove(world, dice, stream.name)
    },
  },

  recreate: {
    weight: 2,
    async run(world, dice) {
      const stream = world.someStream(dice)
      if (stream === undefined) return
      await remove(world, dice, stream.name)
      await world.check()
      await create(world, dice, stream.name)
    },
  },

  alter: {
    weight: 4,
    async run(world, dice) {
      const [stream, settings] = [world.someStream(dice), someSettings(dice)]
      if (stream === undefined) return
      if (dice.chance(0.7)) return await alterConfigs(world, stream.name, settings)
      await world.run(`stream change ${stream.name} ${flagsOf(settings)}`)
      world.model.alter(stream.name, { retentionMs: settings.retentionMs, compression: settings.compression })
    },
  },

  /** Turns compaction or retention on for as long as it takes to start deleting, and then off. */
  'clean-up': {
    weight: 2,
    async run(world, dice) {
      const stream = world.someStream(dice)
      if (stream === undefined) return
      const unlimited = { ...stream.settings, retentionMs: null, compactAfterMs: null }
      const limit = dice.pick(['compactAfterMs', 'compactAfterMs', 'retentionMs'])
      await alterConfigs(world, stream.name, { ...unlimited, [limit]: secondMs })
      if (world.clients.areRunning && dice.chance(0.4)) {
        world.note(`produce to ${stream.name} without a pause`)
        world.clients.flood(dice, stream.name)
      }
      await sleep(1.4 * secondMs)
      await alterConfigs(world, stream.name, unlimited)
      await sleep(0.3 * secondMs)
    },
  },

  grow: {
    weight: 2,
    async run(world, dice) {
      const stream = world.someStream(dice)
      if (stream === undefined) return
      const count = stream.partitions.length + 1
      if (dice.chance(0.5) || stream.settings.compactAfterMs !== null)
        await world.run(`stream change ${stream.name} --partitions ${count} --force`)
      else await world.kafka('createPartitions', { topicPartitions: [{ topic: stream.name, count }] })
      changePartitions(world, stream.name, all => [...all, emptyPartition])
    },
  },

  truncate: {
    weight: 2,
    async run(world, dice) {
      const stream = world.someStream(dice)
      if (stream === undefined) return
      const partition = dice.below(stream.partitions.length)
      const { start, end, records } = stream.partitions[partition]!
      const before = dice.chance(0.25) ? end : start + dice.below(end - start + 1)
      const partitions = [{ partition, offset: String(before) }]
      const line = `stream truncate ${stream.name} --partition ${partition} --before ${before}`
      if (await world.isForbidden('truncate-stream', line)) return
      // Kafka rejects this for a compacted topic, and its client rejects an offset that retention has passed.
      if (dice.chance(0.5) && stream.settings.compactAfterMs === null && stream.settings.retentionMs === null)
        await world.kafka('deleteTopicRecords', { topic: stream.name, partitions })
      else await world.run(line)
      const rest = { start: before, end, records: records.filter(each => each.offset >= before) }
      changePartitions(world, stream.name, all => all.with(partition, rest))
    },
  },

  'reset-group': {
    weight: 3,
    async run(world, dice) {
      const [stream, group, to] = [
        world.someStream(dice),
        dice.pick(groupNames),
        dice.pick(['earliest', 'latest', 'latest', 'none', '3650d']),
      ]
      if (stream === undefined) return
      await world.run(`stream groups ${stream.name} --group ${group} --reset ${to}`, {
        mayFail: to === 'none' ? /no .*group/ : undefined,
      })
      // The command has read each partition's range at some time between the last check and now.
      const { parts } = await (await world.site.native()).streams.describe(stream.name)
      const target = (start: number, end: number) => (to === 'latest' ? end : start)
      for (const [partition, { start, end }] of stream.partitions.entries()) {
        const [least, most] = [
          target(start, end),
          target(parts[partition]!.start ?? end, parts[partition]!.end ?? end),
        ]
        const offsets = Array.from({ length: most - least + 1 }, (_, i) => String(least + i))
        world.model.set(
          { kind: 'offset', group, stream: stream.name, partition },
          ...(to === 'none' ? [null] : offsets),
        )
      }
    },
  },

  'delete-group': {
    weight: 1,
    async run(world, dice) {
      const group = dice.pick([...groupNames, 'live'])
      const hasOffsets = [...world.model.state.values.keys()].some(name => name.includes(`"${group}"`))
      if (dice.chance(0.5) && hasOffsets) await world.kafka('deleteGroups', [group])
      else await world.run(`run GROUP.DELETE ${group}`)
      world.model.remove(item => item.kind === 'offset' && item.group === group)
    },
  },
}
